// Package volumestats defines the kubelet_volume_stats_* metrics, which built-in and external volumes share.
package volumestats

import (
	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/types"
)

// Usage is a measurement of a PVC's volume.
type Usage struct {
	Claim  types.NamespacedName
	Bytes  Amounts
	Inodes Amounts
}

// Amounts describe one resource of a volume. Used and Available omit what the file system reserves.
type Amounts struct{ Total, Used, Available uint64 }

// gauges have kubelet's names, which dashboards and alerts query.
var gauges = []struct {
	desc  *prometheus.Desc
	value func(Usage) uint64
}{
	{gauge("capacity_bytes", "Capacity of the volume in bytes."), func(u Usage) uint64 { return u.Bytes.Total }},
	{gauge("used_bytes", "Bytes used in the volume."), func(u Usage) uint64 { return u.Bytes.Used }},
	{gauge("available_bytes", "Bytes available in the volume."), func(u Usage) uint64 { return u.Bytes.Available }},
	{gauge("inodes", "Maximum number of inodes in the volume."), func(u Usage) uint64 { return u.Inodes.Total }},
	{gauge("inodes_used", "Inodes used in the volume."), func(u Usage) uint64 { return u.Inodes.Used }},
	{gauge("inodes_free", "Inodes free in the volume."), func(u Usage) uint64 { return u.Inodes.Available }},
}

func gauge(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("kubelet_volume_stats_"+name, help, []string{"namespace", "persistentvolumeclaim"}, nil)
}

// Describe sends the descriptions of the metrics.
func Describe(to chan<- *prometheus.Desc) {
	for _, g := range gauges {
		to <- g.desc
	}
}

// Collect sends the metrics of one volume.
func (u Usage) Collect(to chan<- prometheus.Metric) {
	for _, g := range gauges {
		to <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, float64(g.value(u)), u.Claim.Namespace, u.Claim.Name)
	}
}
