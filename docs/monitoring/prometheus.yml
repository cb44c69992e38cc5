# Scrapes nodes that were started with --http-port 8400, 8401 and 8402.
# docs/operations/monitoring.md#prometheus-and-grafana shows how to get the two files that it names.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # One job for each cluster. The rules expect "dynacache" in its name.
  - job_name: dynacache
    # A read token, never the cluster secret. Delete this line if the cluster has no secret.
    authorization: {credentials_file: dynacache-token}
    # Delete these two lines if the cluster has no TLS.
    scheme: https
    tls_config: {ca_file: dynacache-ca.pem}
    # Each node's certificate must name the host that is given here.
    static_configs:
      - targets: ["127.0.0.1:8400", "127.0.0.1:8401", "127.0.0.1:8402"]
