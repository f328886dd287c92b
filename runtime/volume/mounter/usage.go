package mounter

import (
	"context"
	"maps"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/volume"
	volumetypes "k8s.io/kubernetes/pkg/volume/util/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/internal/volumestats"
)

const (
	// usageTTL is how long a measurement is reused, so that frequent scrapes do not load a driver.
	usageTTL = 15 * time.Second
	// usageWait is how long a scrape waits for new measurements. A later scrape reports the slower ones.
	usageWait = time.Second
)

// Usage returns the usage of the mounted PVCs whose plugin or CSI driver reports it. net/rpc requires the first argument.
func (m *mounter) Usage(_ bool, all *[]volumestats.Usage) error {
	*all = append(*all, m.usage.read(m.mountedClaims())...) // never nil, which a JSON-RPC client treats as an error
	return nil
}

// claimVolumes has one mount of each PVC, however many pods use it.
type claimVolumes map[types.NamespacedName]volume.MetricsProvider

func (m *mounter) mountedClaims() claimVolumes {
	claims := claimVolumes{}
	for _, p := range m.pods.GetPods() {
		mounted := m.manager.GetMountedVolumesForPod(volumetypes.UniquePodName(p.UID))
		for _, v := range p.Spec.Volumes {
			claim := types.NamespacedName{Namespace: p.Namespace, Name: api.ClaimOf(p, &v)}
			switch info := mounted[v.Name]; {
			case claim.Name == "": // an inline volume
			case info.BlockVolumeMapper != nil && info.BlockVolumeMapper.SupportsMetrics():
				claims[claim] = info.BlockVolumeMapper
			case info.Mounter != nil:
				claims[claim] = info.Mounter
			}
		}
	}
	return claims
}

// usageCache measures volumes on demand, in the background. A measurement can hang with its driver or file server,
// so each volume has at most one in progress.
type usageCache struct {
	mu      sync.Mutex
	entries map[types.NamespacedName]*usageEntry
}

type usageEntry struct {
	usage      *volumestats.Usage // nil unless the last measurement succeeded
	measuredAt time.Time
	measuring  bool
}

// read returns the latest usage of the volumes, within usageWait.
func (c *usageCache) read(volumes claimVolumes) (all []volumestats.Usage) {
	ctx, cancel := context.WithTimeout(context.Background(), usageWait)
	defer cancel()
	for _, done := range c.refresh(volumes) {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, entry := range c.entries {
		if entry.usage != nil {
			all = append(all, *entry.usage)
		}
	}
	return all
}

// refresh starts the measurements that are due, and forgets all other volumes. Each returned channel is closed when
// its measurement has finished.
func (c *usageCache) refresh(volumes claimVolumes) (started []<-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[types.NamespacedName]*usageEntry{}
	}
	maps.DeleteFunc(c.entries, func(claim types.NamespacedName, _ *usageEntry) bool { return volumes[claim] == nil })
	for claim, provider := range volumes {
		entry := c.entries[claim]
		if entry == nil {
			entry = &usageEntry{}
			c.entries[claim] = entry
		}
		if entry.measuring || time.Since(entry.measuredAt) < usageTTL {
			continue
		}
		entry.measuring = true
		done := make(chan struct{})
		started = append(started, done)
		go func() {
			defer close(done)
			usage := measure(claim, provider)
			c.mu.Lock()
			defer c.mu.Unlock()
			*entry = usageEntry{usage: usage, measuredAt: time.Now()}
		}()
	}
	return started
}

// measure returns nil if the volume's usage is not available.
func measure(claim types.NamespacedName, provider volume.MetricsProvider) *volumestats.Usage {
	m, err := provider.GetMetrics()
	if err != nil {
		if !volume.IsNotSupported(err) {
			klog.InfoS("cannot measure a volume", "claim", claim, "error", err)
		}
		return nil
	}
	return &volumestats.Usage{
		Claim:  claim,
		Bytes:  volumestats.Amounts{Total: amount(m.Capacity), Used: amount(m.Used), Available: amount(m.Available)},
		Inodes: volumestats.Amounts{Total: amount(m.Inodes), Used: amount(m.InodesUsed), Available: amount(m.InodesFree)},
	}
}

// amount returns 0 for a value that the plugin does not report, as kubelet does.
func amount(q *resource.Quantity) uint64 {
	if q == nil {
		return 0
	}
	return uint64(max(q.Value(), 0))
}
