package agent

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"k8s.io/apimachinery/pkg/version"

	"github.com/troupe-sh/troupe/apiserver/agentapi"
	"github.com/troupe-sh/troupe/apiserver/scrape"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// metricsHandlers returns the handlers for Prometheus. Other parts register their own collectors with a.Metrics.
func (a *Agent) metricsHandlers(grpcDeps agentapi.Deps, apiVersion version.Info) map[string]http.Handler {
	a.Metrics.MustRegister(
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), replicaMetrics(a.Replica), actorMetrics(a.Running), kubeletMetrics{a.Replica, a.Node},
		apiServices(a.Replica), workQueues(a.Control),
		infoMetric("troupe_build_info", "The agent's version.", prometheus.Labels{"version": grpcDeps.Version.GetTroupe(), "goversion": grpcDeps.Version.GetGo()}),
		infoMetric("kubelet_node_name", "The name of this node.", prometheus.Labels{"node": a.Node}),
		infoMetric("kubernetes_build_info", "The version of Kubernetes' API.", prometheus.Labels{"major": apiVersion.Major, "minor": apiVersion.Minor, "git_version": apiVersion.GitVersion}),
	)
	return scrape.New(scrape.Config{
		Node: a.Node, Own: a.Metrics, Probes: a.ProbeMetrics, Stats: grpcDeps.Runtime.Stats, Usage: a.Usage, Disk: grpcDeps.Runtime.ImageDisk, Replica: a.Replica, Leader: a.Leader, Log: a.Log,
	})
}

// infoMetric returns an info metric: a constant 1 with labels.
func infoMetric(name, help string, labels prometheus.Labels) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}, func() float64 { return 1 })
}

// replicaMetrics reports the metrics of this node's replica.
type replicaMetrics func() *journal.Hub

var (
	changesDesc = prometheus.NewDesc("troupe_replica_changes", "Sequence number of the last change in this node's replica.", nil, nil)
	objectsDesc = prometheus.NewDesc("apiserver_resource_objects", "Objects in this node's replica.", []string{"group", "resource"}, nil)
)

// Describe implements [prometheus.Collector].
func (r replicaMetrics) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(r, to) }

// Collect implements [prometheus.Collector].
func (r replicaMetrics) Collect(to chan<- prometheus.Metric) {
	state := r().Snapshot()
	to <- prometheus.MustNewConstMetric(changesDesc, prometheus.GaugeValue, float64(state.Seq()))
	for _, k := range state.Kinds() {
		n := state.Count(k.GroupResource().String())
		to <- prometheus.MustNewConstMetric(objectsDesc, prometheus.GaugeValue, float64(n), k.Group, k.Resource)
	}
}
