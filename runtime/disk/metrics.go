package disk

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"
)

// gauges have kubelet's names, which dashboards and alerts query.
var gauges = []struct {
	desc  *prometheus.Desc
	value func(*unix.Statfs_t) uint64
}{
	{gauge("capacity_bytes", "Capacity of the volume in bytes."), func(s *unix.Statfs_t) uint64 { return s.Blocks * uint64(s.Bsize) }},
	{gauge("used_bytes", "Bytes used in the volume."), func(s *unix.Statfs_t) uint64 { return (s.Blocks - s.Bfree) * uint64(s.Bsize) }},
	{gauge("available_bytes", "Bytes available in the volume."), func(s *unix.Statfs_t) uint64 { return s.Bavail * uint64(s.Bsize) }},
	{gauge("inodes", "Maximum number of inodes in the volume."), func(s *unix.Statfs_t) uint64 { return s.Files }},
	{gauge("inodes_used", "Inodes used in the volume."), func(s *unix.Statfs_t) uint64 { return s.Files - s.Ffree }},
	{gauge("inodes_free", "Inodes free in the volume."), func(s *unix.Statfs_t) uint64 { return s.Ffree }},
}

func gauge(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("kubelet_volume_stats_"+name, help, []string{"namespace", "persistentvolumeclaim"}, nil)
}

// Describe implements [prometheus.Collector].
func (*Store) Describe(to chan<- *prometheus.Desc) {
	for _, g := range gauges {
		to <- g.desc
	}
}

// Collect implements [prometheus.Collector]. It reports only disks that pods use.
func (s *Store) Collect(to chan<- prometheus.Metric) {
	reported := map[string]bool{}
	for _, d := range s.allDisks() {
		var stat unix.Statfs_t
		claim := d.record.Load().Claim
		if reported[claim] || len(s.podsOf(d)) == 0 || unix.Statfs(d.path(dataDir), &stat) != nil {
			continue
		}
		reported[claim] = true
		namespace, name, _ := strings.Cut(claim, "/")
		for _, g := range gauges {
			to <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, float64(g.value(&stat)), namespace, name)
		}
	}
}
