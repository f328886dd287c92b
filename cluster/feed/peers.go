package feed

import (
	"bytes"
	"sync"
	"sync/atomic"
	"weak"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// While any NetworkPolicy exists, a feed includes peer pods: other nodes' pods, trimmed to the fields
// that policies match on. Creating the first policy or deleting the last sends every node a new base
// (a full snapshot).

func includesPeerPods(s *journal.State) bool { return s.Any(api.NetworkPolicies) }

// togglesPeerPods reports whether the changes that led to s changed the result of includesPeerPods.
func togglesPeerPods(s *journal.State, changes []journal.Changed) bool {
	added := 0
	for _, c := range changes {
		switch {
		case keyOf(c).Resource != api.NetworkPolicies:
		case c.Old == nil:
			added++
		case c.New == nil:
			added--
		}
	}
	if added == 0 {
		return false
	}
	hadPolicies := s.Count(api.NetworkPolicies) > added
	return includesPeerPods(s) != hadPolicies
}

// encodePeerPod returns the trimmed pod and its node. value is nil if the pod has no peer address.
func encodePeerPod(r *journal.Record) (value []byte, node string, err error) {
	if r == nil {
		return nil, "", nil
	}
	p, err := journal.Decode[*corev1.Pod](r)
	if err != nil || !api.PeerAddress(p).IsValid() {
		return nil, "", err
	}
	status := corev1.PodStatus{PodIP: p.Status.PodIP}
	if len(p.Status.PodIPs) > 1 {
		status.PodIPs = p.Status.PodIPs
	}
	value, err = api.Encode(&corev1.Pod{
		TypeMeta:   p.TypeMeta,
		ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name, UID: p.UID, Labels: p.Labels},
		Spec:       corev1.PodSpec{NodeName: p.Spec.NodeName, Containers: []corev1.Container{{Ports: api.NamedPorts(p)}}},
		Status:     status,
	})
	return value, p.Spec.NodeName, err
}

// peerPodChange encodes a pod's change for other nodes. Its data is nil if they are unaffected.
func peerPodChange(c journal.Changed) (encodedChange, error) {
	oldValue, oldNode, _ := encodePeerPod(c.Old) // an unreadable pod was never sent
	newValue, node, err := encodePeerPod(c.New)
	if err != nil || bytes.Equal(oldValue, newValue) {
		return encodedChange{}, err
	}
	record := c.New
	if newValue == nil {
		record, node = nil, oldNode // no longer a peer: send a deletion
	}
	data, err := encodeChange(c.Seq, keyOf(c), record, newValue, c.Because())
	return encodedChange{seq: c.Seq, data: data, exceptNode: node}, err
}

// peerPodCache lets concurrent bases encode each pod once, because the first policy triggers a base
// for every node. The weak pointer frees the cache when no base is being sent.
type peerPodCache struct {
	mu   sync.Mutex
	last weak.Pointer[encodedPeers]
}

// acquire returns the shared cache. pods is the number of pods in the cluster.
func (p *peerPodCache) acquire(pods int) *encodedPeers {
	p.mu.Lock()
	defer p.mu.Unlock()
	cache := p.last.Value()
	if cache == nil || cache.size.Load() > 2*int64(pods) { // most entries are stale
		cache = &encodedPeers{}
		p.last = weak.Make(cache)
	}
	return cache
}

type encodedPeers struct {
	byRecord sync.Map // *journal.Record to encodedChange
	size     atomic.Int64
}

// get returns a pod's entry in a base.
func (e *encodedPeers) get(r *journal.Record) (encodedChange, error) {
	if p, ok := e.byRecord.Load(r); ok {
		return p.(encodedChange), nil
	}
	p, err := peerPodChange(journal.Changed{New: r})
	if err != nil {
		return p, err
	}
	if _, exists := e.byRecord.LoadOrStore(r, p); !exists {
		e.size.Add(1)
	}
	return p, nil
}
