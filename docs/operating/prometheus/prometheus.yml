# Scrapes the cluster of docker-compose.yml: docker compose --profile monitoring up
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - sinew.rules.yml

scrape_configs:
  - job_name: sinew
    # Named, so that a node that is gone is missed.
    static_configs:
      - targets: ["node1:4600", "node2:4600", "node3:4600", "node4:4600", "node5:4600"]
    # The ones of --scale more=N come and go.
    dns_sd_configs:
      - names: [more]
        type: A
        port: 4600
        refresh_interval: 10s

  # The load of the procedures in the whole realm, with embedded workers. A scrape asks all nodes, so two targets suffice.
  - job_name: sinew-load
    metrics_path: /metrics/realm
    # A scrape waits for silent nodes.
    scrape_interval: 10s
    scrape_timeout: 10s
    # The nodes' admin token. Keep a secret one in a file, and name that as credentials_file.
    authorization:
      credentials: sinew-on-this-host
    static_configs:
      - targets: ["node1:4600", "node2:4600"]

  # Is the node ready? The exporter asks, and its answer is probe_success.
  - job_name: sinew-ready
    metrics_path: /probe
    params: { module: [http_2xx] }
    static_configs:
      - targets: ["node1:4600", "node2:4600", "node3:4600", "node4:4600", "node5:4600"]
    relabel_configs:
      - source_labels: [__address__]
        target_label: instance
      - source_labels: [__address__]
        target_label: __param_target
        replacement: http://$1/readyz
      - target_label: __address__
        replacement: blackbox:9115
