package main

import (
	"fmt"
	"regexp"

	"github.com/troupe-sh/troupe/internal/must"
)

// failedRead matches kube-state-metrics' counters of failed lists and watches.
var failedRead = regexp.MustCompile(`kube_state_metrics_(list|watch)_total\{.*result="error".*`)

// stateMetrics checks that kube-state-metrics reports the nodes and tracks a Deployment's replicas.
func stateMetrics(s site) {
	s.Troupe("apply", "-k", s.module("current", "k8s.io/kube-state-metrics/v2").file("examples/standard"))
	s.rolledOut("kube-system", "deployment/kube-state-metrics")

	metrics := proxy("kube-system", "kube-state-metrics", "http-metrics", "/metrics")
	for _, h := range s.hosts {
		s.awaitResponse("a machine is told of", metrics, has(fmt.Sprintf(`kube_node_status_condition{node=%q,condition="Ready",status="true"} 1`, h.Name)))
	}
	for _, replicas := range []int{2, 1} {
		s.web("counted", replicas)
		s.awaitResponse("a deployment is followed", metrics,
			has(fmt.Sprintf(`kube_deployment_status_replicas_available{namespace="default",deployment="counted"} %d`, replicas)))
	}
	own := s.Troupe("get", "--raw", proxy("kube-system", "kube-state-metrics", "telemetry", "/metrics"))
	must.Succeed(s.t, has("kube_state_metrics_watch_total{")([]byte(own)))
	for _, line := range failedRead.FindAllString(own, -1) {
		s.t.Errorf("it could not read a kind: %s", line)
	}
}
