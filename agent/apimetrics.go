package agent

import (
	"github.com/prometheus/client_golang/prometheus"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/aggregation"
	"github.com/troupe-sh/troupe/cluster/journal"
)

var (
	unavailableDesc = prometheus.NewDesc("aggregator_unavailable_apiservice", "1 if the extension API server of an APIService is unavailable, otherwise 0.", []string{"name"}, nil)

	queueDepthDesc    = prometheus.NewDesc("workqueue_depth", "Messages waiting for the control plane's actors of one kind.", []string{"name"}, nil)
	queueAddsDesc     = prometheus.NewDesc("workqueue_adds_total", "Messages delivered to the control plane's actors of one kind.", []string{"name"}, nil)
	queueDurationDesc = prometheus.NewDesc("workqueue_queue_duration_seconds", "How long messages waited for the control plane's actors of one kind.", []string{"name"}, nil)
)

// apiServices reports the availability of extension API servers.
type apiServices func() *journal.Hub

// Describe implements [prometheus.Collector].
func (apiServices) Describe(to chan<- *prometheus.Desc) { to <- unavailableDesc }

// Collect implements [prometheus.Collector].
func (hub apiServices) Collect(to chan<- prometheus.Metric) {
	for _, r := range hub().List(api.APIServices, "") {
		o, _ := r.Peek() // an undecodable object has no series
		if s, ok := o.(*apiregistrationv1.APIService); ok && s.Spec.Service != nil {
			unavailable := 0.0
			if aggregation.Unavailable(s) != "" {
				unavailable = 1
			}
			to <- prometheus.MustNewConstMetric(unavailableDesc, prometheus.GaugeValue, unavailable, s.Name)
		}
	}
}

// workQueues reports the mailboxes of the control tree under the names of Kubernetes'
// controller work queues. The function returns nil on a node that is not the leader.
type workQueues func() *supervise.Running

// Describe implements [prometheus.Collector].
func (workQueues) Describe(to chan<- *prometheus.Desc) {
	to <- queueDepthDesc
	to <- queueAddsDesc
	to <- queueDurationDesc
}

// Collect implements [prometheus.Collector].
func (control workQueues) Collect(to chan<- prometheus.Metric) {
	tree := control()
	if tree == nil {
		return
	}
	for _, k := range tree.Kinds() {
		var delivered uint64
		for _, n := range k.Waited.Counts { // each delivered message is in one bucket of the histogram
			delivered += n
		}
		to <- prometheus.MustNewConstMetric(queueDepthDesc, prometheus.GaugeValue, float64(k.Mailbox), k.Path)
		to <- prometheus.MustNewConstMetric(queueAddsDesc, prometheus.CounterValue, float64(delivered), k.Path)
		to <- histogram(queueDurationDesc, k.Waited, k.Path)
	}
}
