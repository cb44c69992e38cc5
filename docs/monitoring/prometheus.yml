# Scrapes nodes that were started with --http-port 8400, 8401 and 8402.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: dynacache
    # If the cluster has a secret:
    # authorization: {credentials_file: /etc/dynacache/secret}
    static_configs:
      - targets: ["127.0.0.1:8400", "127.0.0.1:8401", "127.0.0.1:8402"]
