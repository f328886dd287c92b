package main

import "fmt"

const (
	resourceMetrics = "apiservice/v1beta1.metrics.k8s.io"
	available       = `{.status.conditions[?(@.type=="Available")].status}`
	// Every pod uses more memory than this target, so the autoscaler goes to its maximum.
	memoryMetric = `{type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 1Ki}}}`
)

// metricsServer checks that metrics-server scrapes every node, verifying its certificate, and
// that "top" and autoscaling work both through it and while it is down.
func metricsServer(s site) {
	m := s.module("metricsserver", "sigs.k8s.io/metrics-server")
	s.install("metrics-server", m.file("charts/metrics-server"), "image.tag="+m.Version+",metrics.enabled=true")
	defer s.helm("uninstall", "metrics-server", "--namespace", "metrics-server") // later checks use the built-in metrics

	s.await(resourceMetrics, available, "True")
	topAndAutoscaling(s, "measured")
	s.awaitResponse("metrics-server has served the requests", "/api/v1/namespaces/metrics-server/services/https:metrics-server:https/proxy/metrics",
		has(`metrics_server_storage_points{type="node"} `+fmt.Sprint(len(s.hosts)), "metrics_server_api_metric_freshness_seconds_count"))

	s.Troupe("scale", "deployment/metrics-server", "-n", "metrics-server", "--replicas=0")
	s.await(resourceMetrics, available, "False")
	topAndAutoscaling(s, "unmeasured")
}

func topAndAutoscaling(s site, deployment string) {
	s.web(deployment, 1)
	s.apply(fmt.Sprintf(autoscaler, deployment, memoryMetric))
	s.await("deployment/"+deployment, "{.status.readyReplicas}", "5")
	top := func(resource, want string) {
		s.eventually("top "+resource, func() error {
			out, stderr, _ := s.TryTroupe("", "top", resource)
			if err := has(want)([]byte(out)); err != nil {
				return fmt.Errorf("%w %s", err, stderr)
			}
			return nil
		})
	}
	top("pods", deployment+"-")
	for _, h := range s.hosts {
		s.awaitResponse("a node has metrics", "/apis/metrics.k8s.io/v1beta1/nodes/"+h.Name, has(`"cpu":`))
		top("nodes", h.Name)
	}
	s.Troupe("delete", "hpa,deployment,service", deployment)
}
