package ingress

import (
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// A drain delays a terminating pod's stop signal until the ingress proxies have finished their HTTP requests to
// it. It first waits until the pod has left this node's route table, and then for the requests in flight.

// drainState holds the drain requests that wait for their pod to leave this node's table.
type drainState struct {
	lastID  uint64
	waiting []drainRequest
}

type drainRequest struct {
	ingress.Drain
	id  uint64
	who *actor.PID
}

// awaitRequests waits for the requests to a pod on this node's proxy, and then on nodes.
type awaitRequests struct {
	drainRequest
	nodes []string
}

func (awaitRequests) effect() {}

// drain queues a request from a pod's worker, or replies immediately if no proxy can be using the pod.
func (s *state) drain(m ingress.Drain, who *actor.PID) []effect {
	if who == nil {
		return nil
	}
	// The plan remembers only this node's pods as endpoints, and LocalOnly marks a request about another node's pod.
	// While a full table is pending, as after a relist, the proxy can have routes that the plan does not know.
	neverRouted := !s.proxy.needsFullTable && !m.LocalOnly && !s.plan.WasEndpoint(m.Pod)
	nothingToDrain := s.plan.Empty() || neverRouted
	// A node with the ingress turned off does not know the Ingresses, so it asks the other nodes about every pod.
	if nothingToDrain && !s.disabled {
		return []effect{send{who, ingress.Drained{Done: true}}}
	}
	s.drains.lastID++
	s.drains.waiting = append(s.drains.waiting, drainRequest{m, s.drains.lastID, who})
	return []effect{wait{ingress.DrainAttempt, drainExpired{s.drains.lastID}}}
}

// drainExpired replies "not done" to a request that has timed out. The pod's worker then repeats it.
func (s *state) drainExpired(id uint64) []effect {
	i := slices.IndexFunc(s.drains.waiting, func(r drainRequest) bool { return r.id == id })
	if i < 0 {
		return nil
	}
	who := s.drains.waiting[i].who
	s.drains.waiting = slices.Delete(s.drains.waiting, i, i+1)
	return []effect{send{who, ingress.Drained{}}}
}

// releaseDrains continues the requests whose pod the proxy no longer routes to.
func (s *state) releaseDrains() (todo []effect) {
	proxy := s.proxy
	// While the proxy is failing, its table cannot be kept current and is not waited for.
	awaitsFullTable := proxy.needsFullTable && proxy.running && !proxy.backingOff
	if proxy.applying || awaitsFullTable {
		return nil // releaseDrains runs again after every message
	}
	// A request that is released leaves the list.
	s.drains.waiting = slices.DeleteFunc(s.drains.waiting, func(r drainRequest) bool {
		if !proxy.backingOff && s.plan.Routes(r.UID) {
			return false
		}
		next := awaitRequests{drainRequest: r}
		if !r.LocalOnly {
			next.nodes = s.servingPeers()
		}
		todo = append(todo, next)
		return true
	})
	return todo
}

// servingPeers returns the other nodes that run a proxy and are reachable.
func (s *state) servingPeers() (names []string) {
	for _, n := range s.nodes() {
		unreachable := slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeUnreachable })
		if n.Name != s.node && !unreachable && len(ingressapi.NodeStatusOf(n).Ports) > 0 {
			names = append(names, n.Name)
		}
	}
	return names
}
