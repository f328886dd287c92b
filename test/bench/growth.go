package main

import (
	"context"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	steps       = 5
	maxGrowth   = 1.25             // relative to the cost at the first step
	cacheExpiry = 21 * time.Second // until an agent has released its decoded objects
)

// curve compares the costs at each size with those at the first.
type curve struct {
	b     *bench
	h     *lab.Host
	first map[string][]time.Duration
	heap  int64 // after the last step
	each  int64 // heap per pod at the first step
}

func newCurve(b *bench, h *lab.Host) *curve {
	return &curve{b: b, h: h, first: map[string][]time.Duration{}, heap: b.heap(h)}
}

func (c *curve) time(size, what string, took []time.Duration) {
	if c.first[what] == nil {
		c.first[what] = took
	}
	c.b.ratio(size+": "+what, took, "at first", c.first[what], maxGrowth)
}

func (c *curve) memory(size string, pods int64) {
	heap := c.b.heap(c.h)
	each := (heap - c.heap) / pods
	if c.heap = heap; c.each == 0 {
		c.each = each
	}
	r := float64(each) / float64(c.each)
	c.b.add(figure{
		what: size + ": heap for each new pod", ours: fmt.Sprintf("%.1f KiB", float64(each)/1024),
		baseline: fmt.Sprintf("resident in all %d MiB", residentOf(c.b, c.h.PID(), "VmRSS")>>20), ratio: fmt.Sprintf("%.2f", r), limit: fmt.Sprintf("≤ %.2f ×", maxGrowth), missed: r > maxGrowth,
	})
}

// nodeGrowth fills one node with 500 real pods, in steps.
func nodeGrowth(b *bench) {
	const step, single = 100, 10
	c := lab.StartContainerd(b)
	r := newRaw(b, c)
	b.Cleanup(r.close)
	h := lab.Start(b, lab.Options{Containerd: c, Flags: []string{"--max-pods=500", "--node-cidr-mask-size=23"}})
	h.LoadImages("troupe-test")
	p := newPodBench(b, h)
	p.timeStarts(1)
	costs := newCurve(b, h)
	for i := 1; i <= steps; i++ {
		name, size := fmt.Sprint("d", i), fmt.Sprint(i*step, " pods")
		_, err := p.client.AppsV1().Deployments("default").Create(context.Background(), deployment(name, step-single, spec()), metav1.CreateOptions{})
		must.Succeed(b, err)
		h.Troupe("rollout", "status", "deployment", name, "--timeout=2m")
		time.Sleep(2 * time.Second) // let the kernel finish its deferred work
		profiled := b.profile(h, "crowded", "profile?seconds=3")
		var took []time.Duration
		for range single {
			_, d := p.create()
			took = append(took, d)
		}
		profiled()
		costs.time(size, "one more, created → Ready", took)
		b.addWithoutLimit(size+": the same beside containerd", percentile(took, 50), percentile(r.timeStarts(single), 50))
		costs.memory(size, step)
	}
}
