# promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s

tests:
  - name: a dead machine is one alert at once, until it returns
    interval: 15s
    input_series:
      - {series: 'dynacache_machine_workers_down{instance="n1",machine="n3",state="dead"}', values: 5x4 stale}
      - {series: 'dynacache_machine_workers_down{instance="n2",machine="n3",state="dead"}', values: 5x4 stale}
    alert_rule_test:
      - eval_time: 15s
        alertname: DynacacheNodeDown
        exp_alerts:
          - exp_labels: {severity: critical, machine: n3, state: dead}
            exp_annotations:
              summary: "n3: 5 of its nodes did not answer"
              runbook: docs/operations/alerts.md#nodedown
      - {eval_time: 2m, alertname: DynacacheNodeDown, exp_alerts: []}

  - name: a stopped member has time to restart
    interval: 15s
    input_series:
      - {series: 'dynacache_machine_workers_down{instance="n1",machine="n3",state="left"}', values: 1x20}
    alert_rule_test:
      - {eval_time: 1m, alertname: DynacacheNodeDown, exp_alerts: []}
      - eval_time: 3m
        alertname: DynacacheNodeDown
        exp_alerts:
          - exp_labels: {severity: critical, machine: n3, state: left}
            exp_annotations:
              summary: "n3: 1 of its nodes stopped without leaving the ring"
              runbook: docs/operations/alerts.md#nodedown

  - name: a node cannot be scraped
    interval: 15s
    input_series:
      - {series: 'up{instance="n1",job="dynacache"}', values: 0x20}
      - {series: 'up{instance="n2",job="dynacache"}', values: 1x20}
      - {series: 'up{instance="n3",job="shop/dynacache"}', values: 0x20}
      - {series: 'up{instance="db",job="postgres"}', values: 0x20}
    alert_rule_test:
      - eval_time: 3m
        alertname: DynacacheScrapeFailed
        exp_alerts:
          - exp_labels: {severity: critical, job: dynacache, instance: n1}
            exp_annotations:
              summary: Prometheus cannot scrape n1
              runbook: docs/operations/alerts.md#scrapefailed
          - exp_labels: {severity: critical, job: shop/dynacache, instance: n3}
            exp_annotations:
              summary: Prometheus cannot scrape n3
              runbook: docs/operations/alerts.md#scrapefailed
      - {eval_time: 3m, alertname: DynacacheNoTargets, exp_alerts: []}

  - name: one of two clusters loses all its targets, until one returns
    interval: 15s
    input_series:
      - {series: 'up{instance="n1",job="dynacache"}', values: 1x3 stale}
      - {series: 'up{instance="n2",job="dynacache"}', values: 1x40}
      - {series: 'up{instance="n3",job="dynacache-shop"}', values: 1x3 stale}
      - {series: 'up{instance="n4",job="dynacache-shop"}', values: _x20 1x20}
    alert_rule_test:
      - {eval_time: 2m, alertname: DynacacheNoTargets, exp_alerts: []}
      - eval_time: 4m
        alertname: DynacacheNoTargets
        exp_alerts: &no_shop
          - exp_labels: {severity: critical, job: dynacache-shop}
            exp_annotations:
              summary: Prometheus finds no node of dynacache-shop
              runbook: docs/operations/alerts.md#notargets
      - {eval_time: 6m, alertname: DynacacheNoTargets, exp_alerts: []}

  - name: the only cluster loses its targets, which is one alert
    interval: 15s
    input_series:
      - {series: 'up{instance="n1",job="dynacache-shop"}', values: 1x3 stale}
    alert_rule_test:
      - {eval_time: 4m, alertname: DynacacheNoTargets, exp_alerts: *no_shop}

  - name: no job has ever had a target
    interval: 15s
    input_series:
      - {series: 'up{instance="db",job="postgres"}', values: 1x20}
    alert_rule_test:
      - eval_time: 3m
        alertname: DynacacheNoTargets
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Prometheus finds no node of any dynacache job
              runbook: docs/operations/alerts.md#notargets

  - name: a node stays unready for longer than a restart takes
    interval: 15s
    input_series:
      - {series: 'dynacache_ready{instance="n1"}', values: 0x20}
      - {series: 'dynacache_ready{instance="n2"}', values: 1x5 0x6 1x10}
    alert_rule_test:
      - eval_time: 3m
        alertname: DynacacheNodeNotReady
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1}
            exp_annotations:
              summary: n1 runs, but does not serve requests
              runbook: docs/operations/alerts.md#nodenotready

  - name: credential problems are reported at once, until they are fixed
    interval: 15s
    input_series:
      - {series: 'dynacache_secret_guessable{instance="n1"}', values: 1x4 0x8}
      - {series: 'dynacache_credential_files_rejected{instance="n1"}', values: 2x4 0x8}
    alert_rule_test:
      - eval_time: 15s
        alertname: DynacacheGuessableSecret
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1}
            exp_annotations:
              summary: n1 accepts a comment line as the cluster secret; rotate the secret
              runbook: docs/operations/alerts.md#guessablesecret
      - eval_time: 15s
        alertname: DynacacheCredentialsRejected
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1}
            exp_annotations:
              summary: n1 cannot reload a secret, token or certificate file
              runbook: docs/operations/alerts.md#credentialsrejected
      - {eval_time: 2m, alertname: DynacacheGuessableSecret, exp_alerts: []}
      - {eval_time: 2m, alertname: DynacacheCredentialsRejected, exp_alerts: []}

  - name: a certificate is reported 14 days before its chain expires, and a node without TLS never
    interval: 15s
    input_series:
      - {series: 'dynacache_certificate_expiry_timestamp_seconds{instance="n1"}', values: 1209690x12}
      - {series: 'dynacache_certificate_expiry_timestamp_seconds{instance="n2"}', values: 0x12}
    alert_rule_test:
      - {eval_time: 1m, alertname: DynacacheCertificateExpiring, exp_alerts: []}
      - eval_time: 2m
        alertname: DynacacheCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations:
              summary: The certificate of n1, or an authority in its chain, expires within 14 days
              runbook: docs/operations/alerts.md#certificateexpiring

  - name: a failed disk is reported at once, and damage for an hour after the start
    interval: 15s
    input_series:
      - {series: 'dynacache_cluster_split{instance="n1"}', values: 2x4}
      - {series: 'dynacache_cluster_split{instance="n2"}', values: 0x4}
      - {series: 'dynacache_strong_unavailable{instance="n1"}', values: 1x4}
      - {series: 'dynacache_strong_unavailable{instance="n2"}', values: 0 0 1 0 0}
      - {series: 'dynacache_disk_failed{instance="n1"}', values: 1x4}
      - {series: 'dynacache_disk_failed{instance="n2"}', values: 0x4}
      - {series: 'dynacache_disk_damaged_files{instance="n1"}', values: 1x4}
      - {series: 'dynacache_uptime_seconds{instance="n1"}', values: 4000+15x4}
      - {series: 'dynacache_disk_damaged_files{instance="n2"}', values: 1x4}
      - {series: 'dynacache_uptime_seconds{instance="n2"}', values: 0+15x4}
    alert_rule_test:
      - eval_time: 15s
        alertname: DynacacheDiskFailure
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1}
            exp_annotations:
              summary: n1 cannot write to its data directory
              runbook: docs/operations/alerts.md#diskfailure
      - eval_time: 30s
        alertname: DynacacheStrongUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1}
            exp_annotations:
              summary: n1 lacks a majority for strong namespaces and locks
              runbook: docs/operations/alerts.md#strongunavailable
      - eval_time: 15s
        alertname: DynacacheClusterSplit
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1}
            exp_annotations:
              summary: n1 has members that belong to another cluster
              runbook: docs/operations/alerts.md#clustersplit
      - eval_time: 15s
        alertname: DynacacheDiskDamage
        exp_alerts:
          - exp_labels: {severity: warning, instance: n2}
            exp_annotations:
              summary: n2 found damaged files in its data directory
              runbook: docs/operations/alerts.md#diskdamage

  - name: memory pressure has three causes, and evicting is not one
    interval: 15s
    input_series:
      - {series: 'dynacache_memory_refusals_total{instance="refusing"}', values: 0+5x20}
      - {series: 'dynacache_memory_at_floor{instance="floor"}', values: 1x20}
      - {series: 'dynacache_memory_unevictable_bytes{instance="pinned"}', values: 95x20}
      - {series: 'dynacache_memory_limit_bytes{instance="pinned"}', values: 100x20}
      - {series: 'dynacache_memory_unevictable_bytes{instance="evicting"}', values: 5x20}
      - {series: 'dynacache_memory_used_bytes{instance="evicting"}', values: 100x20}
      - {series: 'dynacache_memory_limit_bytes{instance="evicting"}', values: 100x20}
      - {series: 'dynacache_evictions_total{instance="evicting"}', values: 0+1000x20}
      - {series: 'dynacache_memory_refusals_total{instance="evicting"}', values: 0x20}
    alert_rule_test:
      - eval_time: 4m
        alertname: DynacacheMemoryPressure
        exp_alerts:
          - exp_labels: {severity: critical, instance: refusing}
            exp_annotations:
              summary: refusing cannot free enough memory by evicting
              runbook: docs/operations/alerts.md#memorypressure
          - exp_labels: {severity: critical, instance: floor}
            exp_annotations:
              summary: floor cannot free enough memory by evicting
              runbook: docs/operations/alerts.md#memorypressure
          - exp_labels: {severity: critical, instance: pinned}
            exp_annotations:
              summary: pinned cannot free enough memory by evicting
              runbook: docs/operations/alerts.md#memorypressure

  - name: a slow disk stays slow, and has not failed
    interval: 15s
    input_series:
      - {series: 'dynacache_disk_slow{instance="slow"}', values: 1x20}
      - {series: 'dynacache_disk_failed{instance="slow"}', values: 0x20}
      - {series: 'dynacache_disk_slow{instance="hiccup"}', values: 0x10 1x2}
      - {series: 'dynacache_disk_failed{instance="hiccup"}', values: 0x20}
      - {series: 'dynacache_disk_slow{instance="failed"}', values: 1x20}
      - {series: 'dynacache_disk_failed{instance="failed"}', values: 1x20}
    alert_rule_test:
      - eval_time: 3m
        alertname: DynacacheDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, instance: slow}
            exp_annotations:
              summary: The disk of slow takes seconds to sync
              runbook: docs/operations/alerts.md#diskslow

  - name: a saturated node queues requests for minutes, whether or not it refuses any
    interval: 15s
    input_series:
      - {series: 'dynacache_saturated_seconds_total{instance="saturated"}', values: 0+14x16}
      - {series: 'dynacache_saturated_seconds_total{instance="burst"}', values: 0x12 15+15x3}
      - {series: 'dynacache_saturated_seconds_total{instance="busy"}', values: 0+5x16}
    alert_rule_test:
      - eval_time: 4m
        alertname: DynacacheNodeSaturated
        exp_alerts:
          - exp_labels: {severity: warning, instance: saturated}
            exp_annotations:
              summary: saturated gets more requests than it can serve
              runbook: docs/operations/alerts.md#nodesaturated

  - name: a broken link names both ends
    interval: 15s
    input_series:
      - {series: 'dynacache_node_info{instance="a:8080",node="n1",zone="a"}', values: 1x8}
      - {series: 'dynacache_member_condition{instance="a:8080",member="n2",condition="hidden"}', values: 1x8}
      - {series: 'dynacache_member_condition{instance="a:8080",member="n3",condition="silent"}', values: 1x8}
      - {series: 'dynacache_member_condition{instance="a:8080",member="n4",condition="hidden"}', values: _x4 1 stale}
    alert_rule_test:
      - eval_time: 1m
        alertname: DynacacheBrokenLink
        exp_alerts:
          - exp_labels: {severity: warning, instance: "a:8080", node: n1, member: n2, condition: hidden}
            exp_annotations:
              summary: The link from n1 to n2 is broken
              runbook: docs/operations/alerts.md#brokenlink

  - name: network trouble lasts longer than the probes that detect a crash
    interval: 15s
    input_series:
      - {series: 'dynacache_members_unreachable{instance="cut"}', values: 1x20}
      - {series: 'dynacache_gossip_probes_total{instance="lossy"}', values: 0+15x20}
      - {series: 'dynacache_gossip_probes_failed_total{instance="lossy"}', values: 0+5x20}
      - {series: 'dynacache_gossip_probes_total{instance="witness"}', values: 0+15x20}
      - {series: 'dynacache_gossip_probes_failed_total{instance="witness"}', values: 0 0 8x18}
    alert_rule_test:
      - eval_time: 3m
        alertname: DynacacheNetworkTrouble
        exp_alerts:
          - exp_labels: {severity: warning, instance: cut}
            exp_annotations:
              summary: cut has trouble reaching other members
              runbook: docs/operations/alerts.md#networktrouble
          - exp_labels: {severity: warning, instance: lossy}
            exp_annotations:
              summary: lossy has trouble reaching other members
              runbook: docs/operations/alerts.md#networktrouble

  - name: a nearly full collection and a single refusal are raised at once
    interval: 15s
    input_series:
      - {series: 'dynacache_collections_nearly_full{instance="growing"}', values: 0x3 1x4 0x40}
      - {series: 'dynacache_collection_size_refusals_total{instance="full"}', values: 0x3 1x45}
      - {series: 'dynacache_script_size_refusals_total{instance="script"}', values: 0x3 1x45}
      - {series: 'dynacache_request_size_refusals_total{instance="value"}', values: 0x3 1x45}
      - {series: 'dynacache_script_size_refusals_total{instance="long-ago"}', values: 7x49}
    alert_rule_test:
      - {eval_time: 30s, alertname: DynacacheSizeLimit, exp_alerts: []}
      - eval_time: 1m
        alertname: DynacacheSizeLimit
        exp_alerts:
          - exp_labels: {severity: warning, instance: growing}
            exp_annotations:
              summary: growing has a nearly full collection, or refused a request or script for its size
              runbook: docs/operations/alerts.md#sizelimit
          - exp_labels: {severity: warning, instance: full}
            exp_annotations:
              summary: full has a nearly full collection, or refused a request or script for its size
              runbook: docs/operations/alerts.md#sizelimit
          - exp_labels: {severity: warning, instance: script}
            exp_annotations:
              summary: script has a nearly full collection, or refused a request or script for its size
              runbook: docs/operations/alerts.md#sizelimit
          - exp_labels: {severity: warning, instance: value}
            exp_annotations:
              summary: value has a nearly full collection, or refused a request or script for its size
              runbook: docs/operations/alerts.md#sizelimit
      - {eval_time: 7m, alertname: DynacacheSizeLimit, exp_alerts: []}

  - name: high latency needs enough requests on keys
    interval: 15s
    input_series:
      - {series: 'dynacache_request_duration_seconds_bucket{instance="slow",operation="get",le="0.05"}', values: 0+900x20}
      - {series: 'dynacache_request_duration_seconds_bucket{instance="slow",operation="get",le="0.25"}', values: 0+900x20}
      - {series: 'dynacache_request_duration_seconds_bucket{instance="slow",operation="get",le="+Inf"}', values: 0+1000x20}
      - {series: 'dynacache_request_duration_seconds_count{instance="slow",operation="get"}', values: 0+1000x20}
      - {series: 'dynacache_request_duration_seconds_bucket{instance="fast",operation="get",le="0.05"}', values: 0+1000x20}
      - {series: 'dynacache_request_duration_seconds_bucket{instance="fast",operation="get",le="0.25"}', values: 0+1000x20}
      - {series: 'dynacache_request_duration_seconds_bucket{instance="fast",operation="get",le="+Inf"}', values: 0+1000x20}
      - {series: 'dynacache_request_duration_seconds_count{instance="fast",operation="get"}', values: 0+1000x20}
      - {series: 'dynacache_request_duration_seconds_bucket{instance="fast",operation="scan",le="0.05"}', values: 0+0x20}
      - {series: 'dynacache_request_duration_seconds_bucket{instance="fast",operation="scan",le="0.25"}', values: 0+0x20}
      - {series: 'dynacache_request_duration_seconds_bucket{instance="fast",operation="scan",le="+Inf"}', values: 0+1000x20}
      - {series: 'dynacache_request_duration_seconds_count{instance="fast",operation="scan"}', values: 0+1000x20}
      - {series: 'dynacache_request_duration_seconds_bucket{instance="quiet",operation="get",le="0.05"}', values: 0+0x20}
      - {series: 'dynacache_request_duration_seconds_bucket{instance="quiet",operation="get",le="0.25"}', values: 0+0x20}
      - {series: 'dynacache_request_duration_seconds_bucket{instance="quiet",operation="get",le="+Inf"}', values: 0+10x20}
      - {series: 'dynacache_request_duration_seconds_count{instance="quiet",operation="get"}', values: 0+10x20}
    alert_rule_test:
      - {eval_time: 1m, alertname: DynacacheHighLatency, exp_alerts: []}
      - eval_time: 4m
        alertname: DynacacheHighLatency
        exp_alerts:
          - exp_labels: {severity: warning, instance: slow}
            exp_annotations:
              summary: The p99 latency of slow is 250ms
              runbook: docs/operations/alerts.md#highlatency

  - name: a low hit ratio needs enough reads
    interval: 15s
    input_series:
      - {series: 'dynacache_hits_total{instance="cold"}', values: 0+250x20}
      - {series: 'dynacache_misses_total{instance="cold",reason="evicted"}', values: 0+750x20}
      - {series: 'dynacache_hits_total{instance="warm"}', values: 0+750x20}
      - {series: 'dynacache_misses_total{instance="warm",reason="evicted"}', values: 0+250x20}
      - {series: 'dynacache_hits_total{instance="quiet"}', values: 0+0x20}
      - {series: 'dynacache_misses_total{instance="quiet",reason="evicted"}', values: 0+10x20}
      - {series: 'dynacache_hits_total{instance="idle"}', values: 0+0x20}
      - {series: 'dynacache_misses_total{instance="idle",reason="evicted"}', values: 0+0x20}
    alert_rule_test:
      - eval_time: 4m
        alertname: DynacacheLowHitRatio
        exp_alerts:
          - exp_labels: {severity: warning, instance: cold}
            exp_annotations:
              summary: The hit ratio of cold is 25%
              runbook: docs/operations/alerts.md#lowhitratio
