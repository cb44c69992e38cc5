# Prometheus alerting rules for dynacache. docs/operations/alerts.md has a runbook for each.
# Give each cluster its own job, with "dynacache" in its name.
groups:
  - name: dynacache
    rules:
      - alert: DynacacheNodeDown
        expr: max by (job, machine) (dynacache_machine_workers_down{state="dead"})
        labels: {severity: critical, state: dead}
        annotations:
          summary: "{{ $labels.machine }}: {{ $value }} of its nodes did not answer"
          runbook: docs/operations/alerts.md#nodedown

      - alert: DynacacheNodeDown
        expr: max by (job, machine) (dynacache_machine_workers_down{state="left"})
        for: 2m
        labels: {severity: critical, state: left}
        annotations:
          summary: "{{ $labels.machine }}: {{ $value }} of its nodes stopped without leaving the ring"
          runbook: docs/operations/alerts.md#nodedown

      - alert: DynacacheScrapeFailed
        expr: up{job=~".*dynacache.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          runbook: docs/operations/alerts.md#scrapefailed

      # Service discovery drops the targets that are gone, so no scrape fails. The last line never expires.
      - alert: DynacacheNoTargets
        expr: |
          (group by (job) (present_over_time(up{job=~".*dynacache.*"}[1d])) unless on (job) up{job=~".*dynacache.*"})
          or on () absent(up{job=~".*dynacache.*"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus finds no node of {{ or $labels.job "any dynacache job" }}'
          runbook: docs/operations/alerts.md#notargets

      - alert: DynacacheNodeNotReady
        expr: dynacache_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} runs, but does not serve requests"
          runbook: docs/operations/alerts.md#nodenotready

      - alert: DynacacheMemoryPressure
        expr: |
          rate(dynacache_memory_refusals_total[1m]) > 0
          or dynacache_memory_unevictable_bytes / dynacache_memory_limit_bytes > 0.9
          or dynacache_memory_at_floor == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot free enough memory by evicting"
          runbook: docs/operations/alerts.md#memorypressure

      - alert: DynacacheDiskFailure
        expr: dynacache_disk_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write to its data directory"
          runbook: docs/operations/alerts.md#diskfailure

      - alert: DynacacheStrongUnavailable
        expr: dynacache_strong_unavailable == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lacks a majority for strong namespaces and locks"
          runbook: docs/operations/alerts.md#strongunavailable

      - alert: DynacacheClusterSplit
        expr: dynacache_cluster_split > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has members that belong to another cluster"
          runbook: docs/operations/alerts.md#clustersplit

      - alert: DynacacheGuessableSecret
        expr: dynacache_secret_guessable == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} accepts a comment line as the cluster secret; rotate the secret"
          runbook: docs/operations/alerts.md#guessablesecret

      - alert: DynacacheCredentialsRejected
        expr: dynacache_credential_files_rejected > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reload a secret, token or certificate file"
          runbook: docs/operations/alerts.md#credentialsrejected

      - alert: DynacacheCertificateExpiring
        expr: (dynacache_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }}, or an authority in its chain, expires within 14 days"
          runbook: docs/operations/alerts.md#certificateexpiring

      - alert: DynacacheDiskDamage
        expr: dynacache_disk_damaged_files > 0 and dynacache_uptime_seconds < 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found damaged files in its data directory"
          runbook: docs/operations/alerts.md#diskdamage

      - alert: DynacacheDiskSlow
        expr: dynacache_disk_slow == 1 and dynacache_disk_failed == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes seconds to sync"
          runbook: docs/operations/alerts.md#diskslow

      # One refusal can lose a task, so this does not wait.
      - alert: DynacacheSizeLimit
        expr: |
          dynacache_collections_nearly_full > 0
          or increase(dynacache_collection_size_refusals_total[5m]) > 0
          or increase(dynacache_script_size_refusals_total[5m]) > 0
          or increase(dynacache_request_size_refusals_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a nearly full collection, or refused a request or script for its size"
          runbook: docs/operations/alerts.md#sizelimit

      - alert: DynacacheBrokenLink
        expr: dynacache_member_condition{condition="hidden"} * on (job, instance) group_left (node) dynacache_node_info
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The link from {{ $labels.node }} to {{ $labels.member }} is broken"
          runbook: docs/operations/alerts.md#brokenlink

      - alert: DynacacheNetworkTrouble
        expr: |
          dynacache_members_unreachable > 0
          or rate(dynacache_gossip_probes_failed_total[1m]) / rate(dynacache_gossip_probes_total[1m]) > 0.1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has trouble reaching other members"
          runbook: docs/operations/alerts.md#networktrouble

      - alert: DynacacheNodeSaturated
        expr: rate(dynacache_saturated_seconds_total[1m]) > 0.5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets more requests than it can serve"
          runbook: docs/operations/alerts.md#nodesaturated

      - alert: DynacacheHighLatency
        expr: |
          histogram_quantile(0.99, sum without (operation) (
            rate(dynacache_request_duration_seconds_bucket{operation!~"scan|invalidate"}[1m])
          )) > 0.1
          and sum without (operation) (
            increase(dynacache_request_duration_seconds_count{operation!~"scan|invalidate"}[1m])
          ) >= 200
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The p99 latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          runbook: docs/operations/alerts.md#highlatency

      - alert: DynacacheLowHitRatio
        expr: |
          increase(dynacache_hits_total[1m]) / (
            increase(dynacache_hits_total[1m]) + sum without (reason) (increase(dynacache_misses_total[1m])) >= 200
          ) < 0.5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The hit ratio of {{ $labels.instance }} is {{ $value | humanizePercentage }}"
          runbook: docs/operations/alerts.md#lowhitratio
