# Prometheus configuration for a Troupe cluster. docs/operate/monitoring.md explains how to create
# the three credential files. Replace 10.0.0.1 with the address of any server node:
# Prometheus discovers and scrapes the other nodes through that server.
global:
  scrape_interval: 30s

rule_files:
  - troupe-alerts.yml

scrape_configs:
  # The agents' own metrics. The job names are those that the usual Kubernetes rules and
  # dashboards expect.
  - job_name: apiserver
    http_sd_configs:
      - url: https://10.0.0.1:7420/metrics/targets
        tls_config: &credential
          ca_file: troupe-ca.crt
          cert_file: troupe-client.crt
          key_file: troupe-client.key
          server_name: troupe-server
    scheme: https
    tls_config: *credential
    relabel_configs:
      - source_labels: [node]
        target_label: instance
      - source_labels: [__meta_troupe_path, __metrics_path__]
        separator: ""
        target_label: __metrics_path__

  # Resource usage of nodes and containers.
  - job_name: kubelet
    metrics_path: /metrics/cadvisor
    http_sd_configs:
      - url: https://10.0.0.1:7420/metrics/targets
        tls_config: *credential
    scheme: https
    tls_config: *credential
    relabel_configs:
      - source_labels: [__metrics_path__]
        target_label: metrics_path
      - source_labels: [node]
        target_label: instance
      - source_labels: [__meta_troupe_path, __metrics_path__]
        separator: ""
        target_label: __metrics_path__

  # Object state. Every server has all objects, so one target is enough.
  - job_name: kube-state-metrics
    metrics_path: /metrics/state
    honor_labels: true
    scrape_timeout: 30s
    static_configs:
      - targets: ["10.0.0.1:7420"]
    scheme: https
    tls_config: *credential
