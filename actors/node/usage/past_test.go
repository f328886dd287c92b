package usage

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// The usage history gets a sample a minute for three days. The pod "stays" grows by a byte a minute, and another pod is
// replaced every five minutes. Old points must be merged and old pods dropped, while recent points keep their
// resolution. The node keeps 480 points, which are eight hours before merging, for at most a day (maxAge). A pod is
// dropped ten minutes after its last sample, and growth is measured over 15 minutes.
func TestTheHistoryIsBounded(t *testing.T) {
	p := history{pods: map[types.UID]series{}}
	for minute := range 3 * 24 * 60 {
		now := atSecond(60 * minute)
		rates := func(memory int) pod.Rates {
			return pod.Rates{CPU: 100, Memory: int64(memory), At: now, Window: time.Minute}
		}
		u := &pod.Usage{Node: rates(minute), Pods: map[types.UID]pod.PodUsage{
			"stays":                            {At: now, Containers: []pod.ContainerUsage{{Name: "a", Rates: rates(minute)}, {Name: "b", Rates: rates(1)}}},
			types.UID(rune('a' + minute/5%20)): {At: now, Containers: []pod.ContainerUsage{{Name: "a", Rates: rates(5)}}},
		}}
		p.add(u)
		if len(p.node) > nodePoints || len(p.pods) > 5 {
			t.Fatalf("after %d minutes %d points and %d pods", minute, len(p.node), len(p.pods))
		}
	}
	node, stays := p.snapshot(""), p.snapshot("stays")
	last := node.Points[len(node.Points)-1]
	if age := last.At.Sub(node.Points[0].At); age < 8*time.Hour || age > maxAge+time.Hour {
		t.Errorf("the history covers %s, want 8h to maxAge", age)
	}
	for i, m := range node.Points {
		if m.CPU != 100 || i > 0 && (m.At.Before(node.Points[i-1].At) || m.Memory <= node.Points[i-1].Memory) {
			t.Errorf("point %d is %v, want CPU 100 with rising time and memory", i, m)
		}
	}
	if age := last.At.Sub(stays.Points[len(stays.Points)-2].At); len(stays.Points) > podPoints || age != time.Minute {
		t.Errorf("%d points of a pod, the last but one %s old", len(stays.Points), age)
	}
	if g := node.Growing; len(g) != 1 || g[0] != (pod.Growth{Pod: "stays", By: 15, Over: 15 * time.Minute, Steady: true}) {
		t.Errorf("got %+v, want steady growth of stays by 15 in 15m", g)
	}
	if n := len(p.snapshot("nobody").Points); n != 0 {
		t.Errorf("an unknown pod has %d points, want 0", n)
	}
}

// Steady growth suggests a memory leak. This pod loads 2 GiB in its first minute, and then barely grows.
func TestAStartupJumpIsNotSteadyGrowth(t *testing.T) {
	s := series{{}}
	for i := int64(1); i < 10; i++ {
		s = append(s, moment{at: 60 * i, memory: 2<<30 + 4096*i})
	}
	p := history{node: s, pods: map[types.UID]series{"loads": s}}
	if g := p.growing(); len(g) != 1 || g[0].Steady {
		t.Errorf("got %+v, want one pod whose growth is not steady", g)
	}
}
