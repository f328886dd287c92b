package main

import "net/url"

// monitoring is a Prometheus that scrapes the operator itself, found by its service.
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

// podMonitor comes later, so it reaches Prometheus by a volume that changes while it runs.
const podMonitor = `
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: later}
spec:
  selector: {matchLabels: {prometheus: main}}
  podMetricsEndpoints: [{port: web, interval: 5s}]
`

// prometheusOperator sees the operator run a Prometheus that finds and scrapes targets.
func prometheusOperator(s site) {
	m := s.module("current", "github.com/prometheus-operator/prometheus-operator")
	s.Troupe("apply", "--server-side", "-f", m.file("bundle.yaml")) // too large for an annotation
	s.rolledOut("default", "deployment/prometheus-operator")
	s.Troupe("wait", "customresourcedefinitions", "--all", "--for", "condition=Established", "--timeout", patience.String())
	for _, name := range []string{"service-account", "cluster-role", "cluster-role-binding"} {
		s.Troupe("apply", "-f", m.file("example/rbac/prometheus/prometheus-"+name+".yaml"))
	}

	query := func(q string) string {
		return proxy("default", "prometheus-operated", "web", "/api/v1/query?query="+url.QueryEscape(q))
	}
	s.apply(monitoring)
	s.await("prometheus/main", "{.status.availableReplicas}", "1")
	operator := s.field("{.items[0].status.podIP}", "pods", "-l", "app.kubernetes.io/name=prometheus-operator")
	s.page("the operator is scraped", query(`prometheus_operator_spec_replicas{name="main"} == 1`), has(`"instance":"`+operator+`:8080"`))
	s.apply(podMonitor)
	s.page("a later target is scraped", query(`up{job="default/later"} == 1`), has(`"pod":"prometheus-main-0"`))
}
