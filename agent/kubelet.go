package agent

import (
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// kubeletMetrics reports kubelet's counts of this node's pods and containers, for Kubernetes dashboards.
type kubeletMetrics struct {
	replica func() *journal.Hub
	node    string
}

var (
	runningPodsDesc       = prometheus.NewDesc("kubelet_running_pods", "Pods running on this node.", nil, nil)
	runningContainersDesc = prometheus.NewDesc("kubelet_running_containers", "Containers of this node's pods, by state.", []string{"container_state"}, nil)
)

// Describe implements [prometheus.Collector].
func (k kubeletMetrics) Describe(to chan<- *prometheus.Desc) {
	to <- runningPodsDesc
	to <- runningContainersDesc
}

// Collect implements [prometheus.Collector].
func (k kubeletMetrics) Collect(to chan<- prometheus.Metric) {
	pods, running, exited := 0, 0, 0
	for _, pod := range journal.IndexOrSkip[*corev1.Pod](k.replica(), api.OnNode(k.node)) { // its actors report an unreadable pod
		if pod.Status.Phase == corev1.PodRunning {
			pods++
		}
		for _, all := range [][]corev1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses, pod.Status.EphemeralContainerStatuses} {
			for _, c := range all {
				switch {
				case c.State.Running != nil:
					running++
				case c.State.Terminated != nil:
					exited++
				}
			}
		}
	}
	to <- prometheus.MustNewConstMetric(runningPodsDesc, prometheus.GaugeValue, float64(pods))
	to <- prometheus.MustNewConstMetric(runningContainersDesc, prometheus.GaugeValue, float64(running), "running")
	to <- prometheus.MustNewConstMetric(runningContainersDesc, prometheus.GaugeValue, float64(exited), "exited")
}
