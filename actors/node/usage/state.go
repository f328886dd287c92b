package usage

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	// resolution is the maximum age of a response, and the sampling interval while there are queries.
	resolution = 5 * time.Second
	// activeFor is how long fast sampling continues after a query.
	activeFor = time.Minute
	// idleEvery is the sampling interval without queries, which gives the first query a baseline.
	idleEvery = time.Minute
	// limitsMaxAge is how old the response to AskLimits can be.
	limitsMaxAge = 30 * time.Second
	// minAge is how long a container must run before its start serves as a baseline. A shorter window gives no
	// meaningful rate.
	minAge = 10 * time.Second
)

// errNotYet is the response before the first sample.
var errNotYet = errors.New("no measurement has been taken yet")

// sample is one measurement of the node and its containers.
type sample struct {
	node       container.Use
	containers []container.Usage
}

// point is the usage of a container or the node at one time.
type point struct {
	started time.Time
	container.Use
}

// containerKey identifies a container across its restarts.
type containerKey struct {
	pod  types.UID
	name string
}

func keyOf(u container.Usage) containerKey { return containerKey{types.UID(u.Pod.UID), u.Name} }

// points holds the latest sample and its baseline, which a new container lacks. It is immutable.
type points struct {
	node, nodeBefore point
	last, before     map[containerKey]point
}

// add returns the points after another sample. As in metrics-server, a container's start serves as a zero
// baseline, unless it is too recent for a rate or too old to reflect current usage.
func (p *points) add(s sample) *points {
	next := &points{
		node: point{Use: s.node}, nodeBefore: p.node,
		last: make(map[containerKey]point, len(s.containers)), before: make(map[containerKey]point, len(s.containers)),
	}
	if !next.node.At.After(p.node.At) { // the sample is not newer, so keep the previous pair
		next.node, next.nodeBefore = p.node, p.nodeBefore
	}
	for _, u := range s.containers {
		key := keyOf(u)
		now := point{u.StartedAt, u.Use}
		next.last[key] = now
		old, known := p.last[key]
		age := now.At.Sub(now.started)
		switch {
		case known && old.started.Equal(now.started) && now.At.After(old.At):
			next.before[key] = old
		case age >= minAge && age < idleEvery:
			next.before[key] = point{now.started, container.Use{At: now.started}}
		}
	}
	return next
}

// usage computes the rates. It omits a pod if any of its containers has no baseline.
func (p *points) usage() *pod.Usage {
	u := &pod.Usage{Pods: map[types.UID]pod.PodUsage{}}
	if r, ok := rates(p.node, p.nodeBefore); ok {
		u.Node = r
	}
	incomplete := map[types.UID]bool{}
	for key, last := range p.last {
		r, ok := rates(last, p.before[key])
		if !ok {
			incomplete[key.pod] = true
			continue
		}
		podUsage := u.Pods[key.pod]
		podUsage.Containers = append(podUsage.Containers, pod.ContainerUsage{Name: key.name, Rates: r})
		u.Pods[key.pod] = podUsage
	}
	for uid, podUsage := range u.Pods {
		if incomplete[uid] {
			delete(u.Pods, uid)
			continue
		}
		slices.SortFunc(podUsage.Containers, func(a, b pod.ContainerUsage) int { return cmp.Compare(a.Name, b.Name) })
		earliest := slices.MinFunc(podUsage.Containers, func(a, b pod.ContainerUsage) int { return a.At.Compare(b.At) })
		podUsage.At, podUsage.Window = earliest.At, earliest.Window
		u.Pods[uid] = podUsage
	}
	return u
}

// rates compares two points. It returns false without a valid baseline.
func rates(last, before point) (pod.Rates, bool) {
	window := last.At.Sub(before.At)
	if before.At.IsZero() || window <= 0 || last.CPU < before.CPU {
		return pod.Rates{}, false
	}
	cpu := float64(last.CPU-before.CPU) / window.Seconds() // CPU time per second
	return pod.Rates{CPU: int64(cpu), Memory: last.Memory, At: last.At, Window: window}, true
}
