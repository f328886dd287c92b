package usage

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

var began = time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC)

func atSecond(s int) time.Time { return began.Add(time.Duration(s) * time.Second) }

// containerSample returns a sample of a container of pod p. Times are in seconds, and CPU in milliseconds.
func containerSample(p, name string, started, now, cpu int, memory int64) container.Usage {
	return container.Usage{
		Pod: container.Pod{UID: p}, Name: name, StartedAt: atSecond(started),
		Use: container.Use{CPU: time.Duration(cpu) * time.Millisecond, Memory: memory, At: atSecond(now)},
	}
}

// A CPU rate, in nanocores, needs two samples of the cumulative CPU time. For example, 1000 ms of CPU time in 20 s are
// 0.05 cores, or 50,000,000 nanocores.
func TestRatesFromTwoSamples(t *testing.T) {
	const long = -1000 // started that long ago
	podUsage := func(name string, cpu, memory int64, now, window int) pod.PodUsage {
		return pod.PodUsage{At: atSecond(now), Window: time.Duration(window) * time.Second, Containers: []pod.ContainerUsage{{
			Name: name, Rates: pod.Rates{CPU: cpu, Memory: memory, At: atSecond(now), Window: time.Duration(window) * time.Second},
		}}}
	}
	for name, c := range map[string]struct {
		samples [][]container.Usage
		want    map[types.UID]pod.PodUsage
	}{
		"one sample of an old container gives no rate": {
			samples: [][]container.Usage{{containerSample("p", "c", long, 0, 5000, 1)}},
		},
		"two give a rate, and the memory of the last": {
			samples: [][]container.Usage{{containerSample("p", "c", long, 0, 5000, 1)}, {containerSample("p", "c", long, 20, 6000, 7)}},
			want:    map[types.UID]pod.PodUsage{"p": podUsage("c", 50_000_000, 7, 20, 20)},
		},
		"of three the last two count": {
			samples: [][]container.Usage{{containerSample("p", "c", long, 0, 0, 1)}, {containerSample("p", "c", long, 20, 9000, 1)}, {containerSample("p", "c", long, 30, 9000, 1)}},
			want:    map[types.UID]pod.PodUsage{"p": podUsage("c", 0, 1, 30, 10)},
		},
		"the start counts as a sample after 10 s": {
			samples: [][]container.Usage{{}, {containerSample("p", "c", 5, 15, 5000, 1)}},
			want:    map[types.UID]pod.PodUsage{"p": podUsage("c", 500_000_000, 1, 15, 10)},
		},
		"it does not if it was just now": {
			samples: [][]container.Usage{{}, {containerSample("p", "c", 6, 15, 5000, 1)}},
		},
		"a restart discards the earlier sample": {
			samples: [][]container.Usage{{containerSample("p", "c", long, 0, 5000, 1)}, {containerSample("p", "c", 14, 15, 6000, 1)}},
		},
		"a pod is not shown in part": {
			samples: [][]container.Usage{
				{containerSample("p", "a", long, 0, 0, 1)},
				{containerSample("p", "a", long, 15, 0, 1), containerSample("p", "b", 14, 15, 0, 1)},
			},
		},
		"an exited container is left out": {
			samples: [][]container.Usage{
				{containerSample("p", "a", long, 0, 0, 1), containerSample("p", "b", long, 0, 0, 1)},
				{containerSample("p", "a", long, 15, 1500, 1)},
			},
			want: map[types.UID]pod.PodUsage{"p": podUsage("a", 100_000_000, 1, 15, 15)},
		},
		"a pod that is gone is not shown": {
			samples: [][]container.Usage{{containerSample("p", "c", long, 0, 0, 1)}, {containerSample("p", "c", long, 15, 0, 1)}, {}},
		},
		"the same name of another pod is another": {
			samples: [][]container.Usage{{containerSample("p", "c", long, 0, 0, 1)}, {containerSample("q", "c", long, 15, 0, 1)}},
		},
		"time that stands still and use that shrinks give no rate": {
			samples: [][]container.Usage{
				{containerSample("p", "c", long, 0, 5000, 1), containerSample("q", "c", long, 0, 5000, 1)},
				{containerSample("p", "c", long, 0, 5000, 1), containerSample("q", "c", long, 15, 4000, 1)},
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := &points{}
			for _, l := range c.samples {
				p = p.add(sample{containers: l})
			}
			want := c.want
			if want == nil {
				want = map[types.UID]pod.PodUsage{}
			}
			if d := cmp.Diff(want, p.usage().Pods); d != "" {
				t.Error(d)
			}
		})
	}
}

func TestContainersAreSortedAndThePodIsAsOldAsTheOldest(t *testing.T) {
	p := &points{}
	p = p.add(sample{containers: []container.Usage{containerSample("p", "b", 0, 100, 0, 1), containerSample("p", "a", 0, 101, 0, 1)}})
	p = p.add(sample{containers: []container.Usage{containerSample("p", "b", 0, 120, 0, 1), containerSample("p", "a", 0, 122, 0, 1)}})
	u := p.usage().Pods["p"]
	if len(u.Containers) != 2 || u.Containers[0].Name != "a" || !u.At.Equal(atSecond(120)) || u.Window != 20*time.Second {
		t.Errorf("got %+v, want two sorted containers, with the time and window of the earliest", u)
	}
}

// 15 s of CPU time in 10 s are 1.5 cores.
func TestNodeRates(t *testing.T) {
	nodeSample := func(now, cpu int) sample {
		return sample{node: container.Use{At: atSecond(now), CPU: time.Duration(cpu) * time.Second, Memory: 9}}
	}
	p := (&points{}).add(nodeSample(0, 100))
	if u := p.usage(); u.Node.Window != 0 {
		t.Errorf("after one sample: %+v", u.Node)
	}
	p = p.add(nodeSample(10, 115))
	want := pod.Rates{CPU: 1_500_000_000, Memory: 9, At: atSecond(10), Window: 10 * time.Second}
	if u := p.usage(); u.Node != want {
		t.Errorf("%+v, want %+v", u.Node, want)
	}
	if p = p.add(nodeSample(10, 115)); p.usage().Node != want {
		t.Errorf("after the same sample twice: %+v", p.usage().Node)
	}
}
