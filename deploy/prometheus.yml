# Prometheus configuration for a Troupe cluster. docs/operate/monitoring.md explains how to create
# the three credential files. Replace 10.0.0.1 to 10.0.0.3 with the addresses of your server nodes,
# and delete the entries that you do not need. Each server lists all nodes.
global:
  scrape_interval: 30s

rule_files:
  - troupe-alerts.yml

scrape_configs:
  # The agents' own metrics. The job names are those that the usual Kubernetes rules and
  # dashboards expect.
  - job_name: apiserver
    scheme: https
    tls_config: &credential
      ca_file: troupe-ca.crt
      cert_file: troupe-client.crt
      key_file: troupe-client.key
      server_name: troupe-server
    http_sd_configs: &servers
      - {url: "https://10.0.0.1:7420/metrics/targets?servers=internal", refresh_interval: 10s, tls_config: *credential}
      - {url: "https://10.0.0.2:7420/metrics/targets?servers=internal", refresh_interval: 10s, tls_config: *credential}
      - {url: "https://10.0.0.3:7420/metrics/targets?servers=internal", refresh_interval: 10s, tls_config: *credential}
    relabel_configs:
      - &instance
        source_labels: [node]
        target_label: instance
      - &path
        source_labels: [__meta_troupe_path, __metrics_path__]
        separator: ""
        target_label: __metrics_path__
      # Prometheus keeps the last list of a server that is down, so a node can have two targets.
      # The label "via" gives each target its own "up" series.
      - &via
        source_labels: [__address__]
        target_label: via
    # The scraped series stay the same when another server takes over.
    metric_relabel_configs: &drop-via
      - {action: labeldrop, regex: via}

  # Resource usage of nodes and containers.
  - job_name: kubelet
    metrics_path: /metrics/cadvisor
    scheme: https
    tls_config: *credential
    http_sd_configs: *servers
    relabel_configs:
      - source_labels: [__metrics_path__]
        target_label: metrics_path
      - *instance
      - *path
      - *via
    metric_relabel_configs: *drop-via

  # Object state. Every server has all objects, so the list selects one server.
  - job_name: kube-state-metrics
    metrics_path: /metrics/state
    honor_labels: true
    scrape_timeout: 30s
    scheme: https
    tls_config: *credential
    http_sd_configs: *servers
    relabel_configs:
      - {action: drop, source_labels: [__meta_troupe_path], regex: .+}
      - {action: drop, source_labels: [__meta_troupe_state], regex: "false"}
      - {action: labeldrop, regex: node}
      - {target_label: instance, replacement: cluster}
      - *via
    metric_relabel_configs: *drop-via
