package scrape

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// summary serves kubelet's /stats/summary, including its parameter only_cpu_and_memory. With Troupe's own parameter
// only_fs, it measures no container.
func (c Config) summary(w http.ResponseWriter, r *http.Request) {
	summarize := c.summarize
	if r.URL.Query().Get("only_fs") == "true" {
		summarize = c.summarizeDisk
	}
	s, err := summarize(r.Context())
	if err != nil {
		http.Error(w, fmt.Sprintf("the node's resource usage is unavailable: %v; try again", err), http.StatusServiceUnavailable)
		return
	}
	if r.URL.Query().Get("only_cpu_and_memory") == "true" {
		s.Node.Network, s.Node.Fs, s.Node.Runtime = nil, nil, nil
		for i := range s.Pods {
			s.Pods[i].Network, s.Pods[i].ProcessStats = nil, nil
		}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(s) // fails only if the client is gone
}

// summarize builds the summary from the runtime's stats, which have one entry for the node (no pod UID), one for
// each pod (no container name), and one for each container.
func (c Config) summarize(ctx context.Context) (*v1alpha1.Summary, error) {
	ctx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	all, err := c.runningStats(ctx)
	if err != nil {
		return nil, err
	}
	rates, err := c.Usage(ctx)
	if err != nil {
		rates = &pod.Usage{} // right after a start there are counters, but no rates yet
	}
	summary := &v1alpha1.Summary{Pods: []v1alpha1.PodStats{}}
	pods := map[string]int{} // index in summary.Pods by UID
	for _, stats := range all {
		at := metav1.NewTime(stats.At)
		switch used := rates.Pods[types.UID(stats.Pod.UID)]; {
		case stats.Pod.UID == "":
			summary.Node = v1alpha1.NodeStats{
				NodeName: c.Node, StartTime: metav1.NewTime(stats.StartedAt), CPU: cpu(stats, rates.Node.CPU, rates.Node.Window > 0), Memory: memory(stats), Swap: swap(stats), Network: network(stats),
			}
			if disk, err := c.Disk(ctx); err == nil {
				fs := fileSystem(disk, at)
				summary.Node.Fs, summary.Node.Runtime = fs, &v1alpha1.RuntimeStats{ImageFs: fs}
			}
		case stats.Name == "":
			var nanoCores int64
			for _, c := range used.Containers {
				nanoCores += c.CPU
			}
			pods[stats.Pod.UID] = len(summary.Pods)
			summary.Pods = append(summary.Pods, v1alpha1.PodStats{
				PodRef:     v1alpha1.PodReference{Name: stats.Pod.Name, Namespace: stats.Pod.Namespace, UID: stats.Pod.UID},
				Containers: []v1alpha1.ContainerStats{}, CPU: cpu(stats, nanoCores, used.Window > 0), Memory: memory(stats), Swap: swap(stats), Network: network(stats),
				ProcessStats: &v1alpha1.ProcessStats{ProcessCount: &stats.Processes},
			})
		default:
			var nanoCores int64
			for _, c := range used.Containers {
				if c.Name == stats.Name {
					nanoCores = c.CPU
				}
			}
			p := &summary.Pods[pods[stats.Pod.UID]] // a pod precedes its containers
			started := metav1.NewTime(stats.StartedAt)
			if p.StartTime.IsZero() || started.Before(&p.StartTime) {
				p.StartTime = started
			}
			p.Containers = append(p.Containers, v1alpha1.ContainerStats{
				Name: stats.Name, StartTime: started, CPU: cpu(stats, nanoCores, used.Window > 0), Memory: memory(stats), Swap: swap(stats),
			})
		}
	}
	return summary, nil
}

// summarizeDisk returns a summary that has only the node's file system.
func (c Config) summarizeDisk(ctx context.Context) (*v1alpha1.Summary, error) {
	ctx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	disk, err := c.Disk(ctx)
	return &v1alpha1.Summary{Node: v1alpha1.NodeStats{NodeName: c.Node, Fs: fileSystem(disk, metav1.Now())}}, err
}

func fileSystem(disk container.Disk, at metav1.Time) *v1alpha1.FsStats {
	return &v1alpha1.FsStats{Time: at, CapacityBytes: nonNegative(disk.Size), AvailableBytes: nonNegative(disk.Free), UsedBytes: nonNegative(disk.Size - disk.Free)}
}

func nonNegative(n int64) *uint64 {
	u := uint64(max(n, 0))
	return &u
}

// cpu returns CPU stats, with the rate if it is known.
func cpu(s container.Stats, rate int64, known bool) *v1alpha1.CPUStats {
	c := &v1alpha1.CPUStats{Time: metav1.NewTime(s.At), UsageCoreNanoSeconds: nonNegative(int64(s.CPU))}
	if known {
		c.UsageNanoCores = nonNegative(rate)
	}
	return c
}

func memory(s container.Stats) *v1alpha1.MemoryStats {
	m := &v1alpha1.MemoryStats{
		Time: metav1.NewTime(s.At), UsageBytes: &s.Memory, WorkingSetBytes: &s.WorkingSet, RSSBytes: &s.RSS, PageFaults: &s.PageFaults, MajorPageFaults: &s.MajorFaults,
	}
	if s.MemoryLimit > 0 {
		m.AvailableBytes = nonNegative(int64(s.MemoryLimit) - int64(s.WorkingSet))
	}
	return m
}

func swap(s container.Stats) *v1alpha1.SwapStats {
	return &v1alpha1.SwapStats{Time: metav1.NewTime(s.At), SwapUsageBytes: &s.Swap}
}

// network returns the stats of all interfaces. The default interface is eth0, or else the first.
func network(s container.Stats) *v1alpha1.NetworkStats {
	if len(s.Links) == 0 {
		return nil
	}
	n := &v1alpha1.NetworkStats{Time: metav1.NewTime(s.At)}
	for _, l := range s.Links {
		n.Interfaces = append(n.Interfaces, v1alpha1.InterfaceStats{
			Name: l.Name, RxBytes: &l.Received.Bytes, RxErrors: &l.Received.Errors, TxBytes: &l.Sent.Bytes, TxErrors: &l.Sent.Errors,
		})
	}
	n.InterfaceStats = n.Interfaces[0]
	for _, i := range n.Interfaces {
		if i.Name == "eth0" {
			n.InterfaceStats = i
		}
	}
	return n
}
