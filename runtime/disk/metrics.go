package disk

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/internal/volumestats"
)

// Describe implements [prometheus.Collector].
func (*Store) Describe(to chan<- *prometheus.Desc) { volumestats.Describe(to) }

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
		blockSize := uint64(stat.Bsize)
		volumestats.Usage{
			Claim:  types.NamespacedName{Namespace: namespace, Name: name},
			Bytes:  volumestats.Amounts{Total: stat.Blocks * blockSize, Used: (stat.Blocks - stat.Bfree) * blockSize, Available: stat.Bavail * blockSize},
			Inodes: volumestats.Amounts{Total: stat.Files, Used: stat.Files - stat.Ffree, Available: stat.Ffree},
		}.Collect(to)
	}
}
