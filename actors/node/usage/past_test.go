package usage

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/pod"
)

func TestTheHistoryIsBounded(t *testing.T) {
	p := history{pods: map[types.UID]series{}}
	for minute := range 3 * 24 * 60 {
		now := at(60 * minute)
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
	machine, stays := p.snapshot(""), p.snapshot("stays")
	last := machine.Points[len(machine.Points)-1]
	if age := last.At.Sub(machine.Points[0].At); age < 8*time.Hour || age > maxAge+time.Hour {
		t.Errorf("it reaches back %s", age)
	}
	for i, m := range machine.Points {
		if m.CPU != 100 || i > 0 && (m.At.Before(machine.Points[i-1].At) || m.Memory <= machine.Points[i-1].Memory) {
			t.Errorf("point %d is %v", i, m)
		}
	}
	if age := last.At.Sub(stays.Points[len(stays.Points)-2].At); len(stays.Points) > podPoints || age != time.Minute {
		t.Errorf("%d points of a pod, the last but one %s old", len(stays.Points), age)
	}
	if g := machine.Growing; len(g) != 1 || g[0] != (pod.Growth{Pod: "stays", By: 15, Over: 15 * time.Minute, Steady: true}) {
		t.Errorf("growing: %+v", g)
	}
	if n := len(p.snapshot("nobody").Points); n != 0 {
		t.Errorf("%d points of nobody", n)
	}
}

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
