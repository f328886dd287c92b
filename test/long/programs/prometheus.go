package main

import (
	"fmt"
	"net/url"
	"strings"
)

// monitoring declares a Prometheus that discovers and scrapes the operator through its Service.
const monitoring = `
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: operator}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: prometheus-operator}}
  endpoints: [{port: http, interval: 5s}]
---
apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata: {name: main}
spec:
  version: v3.13.1
  serviceAccountName: prometheus
  serviceMonitorSelector: {}
  podMonitorSelector: {}
`

// podMonitor is applied later, so it reaches the running Prometheus through a volume update.
const podMonitor = `
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: later}
spec:
  selector: {matchLabels: {prometheus: main}}
  podMetricsEndpoints: [{port: web, interval: 5s}]
`

// prometheusOperator checks that the operator runs a Prometheus that discovers and scrapes targets.
func prometheusOperator(s site) {
	m := s.module("current", "github.com/prometheus-operator/prometheus-operator")
	s.Troupe("apply", "--server-side", "-f", m.file("bundle.yaml")) // too large for the last-applied annotation
	s.rolledOut("default", "deployment/prometheus-operator")
	s.Troupe("wait", "customresourcedefinitions", "--all", "--for", "condition=Established", "--timeout", waitTimeout.String())
	for _, name := range []string{"service-account", "cluster-role", "cluster-role-binding"} {
		s.Troupe("apply", "-f", m.file("example/rbac/prometheus/prometheus-"+name+".yaml"))
	}

	query := func(q string) string {
		return proxy("default", "prometheus-operated", "web", "/api/v1/query?query="+url.QueryEscape(q))
	}
	s.apply(monitoring)
	s.await("prometheus/main", "{.status.availableReplicas}", "1")
	operator := s.field("{.items[0].status.podIP}", "pods", "-l", "app.kubernetes.io/name=prometheus-operator")
	s.awaitResponse("the operator is scraped", query(`prometheus_operator_spec_replicas{name="main"} == 1`), has(`"instance":"`+operator+`:8080"`))
	s.apply(podMonitor)
	s.awaitResponse("a later target is scraped", query(`up{job="default/later"} == 1`), has(`"pod":"prometheus-main-0"`))
}

// nodeScraper is a Prometheus with the permissions and the API server, node and cAdvisor jobs
// that the chart "prometheus" has by default. Its last job also verifies the nodes' certificates.
const nodeScraper = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: scraper}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: scraper}
rules:
- {apiGroups: [""], resources: [nodes, nodes/metrics, services, pods], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}
- {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: scraper}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: scraper}
subjects: [{kind: ServiceAccount, name: scraper, namespace: default}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: scraper}
data:
  prometheus.yml: |
    global: {scrape_interval: 10s}
    scrape_configs:
    - job_name: apiservers
      kubernetes_sd_configs: [{role: endpointslice}]
      relabel_configs:
      - {action: keep, source_labels: [__meta_kubernetes_namespace], regex: default}
      - {action: keep, source_labels: [__meta_kubernetes_service_name], regex: kubernetes}
      - {action: keep, source_labels: [__meta_kubernetes_endpointslice_port_name], regex: https}
      scheme: https
      authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
      tls_config: &verified {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
    - {job_name: nodes, kubernetes_sd_configs: &nodes [{role: node}], scheme: https, authorization: *token, tls_config: &unverified {insecure_skip_verify: true}}
    - {job_name: cadvisor, metrics_path: /metrics/cadvisor, kubernetes_sd_configs: *nodes, scheme: https, authorization: *token, tls_config: *unverified}
    - {job_name: probes, metrics_path: /metrics/probes, kubernetes_sd_configs: *nodes, scheme: https, authorization: *token, tls_config: *verified}
---
apiVersion: v1
kind: Service
metadata: {name: scraper}
spec: {selector: {app: scraper}, ports: [{name: web, port: 9090}]}
---
apiVersion: v1
kind: Pod
metadata: {name: scraper, labels: {app: scraper}}
spec:
  serviceAccountName: scraper
  containers:
  - name: prometheus
    image: quay.io/prometheus/prometheus:v3.13.1
    args: [--config.file=/config/prometheus.yml, --storage.tsdb.path=/data]
    readinessProbe: {httpGet: {path: /-/ready, port: 9090}, periodSeconds: 2}
    volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
  volumes: [{name: config, configMap: {name: scraper}}, {name: data, emptyDir: {}}]
`

// prometheusNodes checks that Prometheus discovers and scrapes every API server and node.
func prometheusNodes(s site) {
	s.apply(nodeScraper)
	s.Troupe("wait", "pod/scraper", "--for", "condition=Ready", "--timeout", waitTimeout.String())
	holds := func(query string) {
		s.awaitResponse(query, proxy("default", "scraper", "web", "/api/v1/query?query="+url.QueryEscape(query)), has(`"value":[`))
	}
	servers := len(strings.Fields(s.field("{.items[*].endpoints[*].addresses[0]}", "endpointslices", "-l", "kubernetes.io/service-name=kubernetes")))
	holds(fmt.Sprintf(`sum(up{job="apiservers"}) == %d`, servers))
	for _, job := range []string{"nodes", "cadvisor", "probes"} {
		holds(fmt.Sprintf(`sum(up{job=%q}) == %d`, job, len(s.hosts)))
	}
	for _, query := range []string{
		`min(up) == 1`,
		`rate(apiserver_request_total{job="apiservers"}[1m]) > 0`,
		`workqueue_adds_total{job="apiservers"} > 0`,
		`kubelet_runtime_operations_total{job="nodes",operation_type="start_container"} > 0`,
		`kubelet_pod_start_duration_seconds_count{job="nodes"} > 0`,
		`rate(container_cpu_usage_seconds_total{job="cadvisor",pod="scraper",container="prometheus",image!=""}[1m]) > 0`,
		`container_network_receive_bytes_total{job="cadvisor",pod="scraper"} > 0`,
		`prober_probe_total{job="probes",pod="scraper",probe_type="Readiness",result="successful"} > 0`,
	} {
		holds(query)
	}
}
