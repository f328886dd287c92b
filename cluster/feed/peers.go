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

// While a cluster has a network policy, machines see of each other's pods what
// policies ask of them. With the first policy and the last, each gets a new base.

// showsPeers tells whether that is so.
func showsPeers(s *journal.State) bool { return s.Any(api.NetworkPolicies) }

// turnsPeers tells whether it was otherwise before the changes that led to s.
func turnsPeers(s *journal.State, changes []journal.Changed) bool {
	more := 0
	for _, c := range changes {
		switch {
		case keyOf(c).Resource != api.NetworkPolicies:
		case c.Old == nil:
			more++
		case c.New == nil:
			more--
		}
	}
	return more != 0 && showsPeers(s) != (s.Count(api.NetworkPolicies) > more)
}

// peer is what other machines than its node see of a pod, encoded; nil: nothing.
func peer(r *journal.Record) (value []byte, node string, err error) {
	if r == nil {
		return nil, "", nil
	}
	p, err := pod(r)
	if err != nil || !api.PeerAddress(p).IsValid() {
		return nil, "", err
	}
	value, err = api.Encode(&corev1.Pod{
		TypeMeta:   p.TypeMeta,
		ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name, UID: p.UID, Labels: p.Labels},
		Spec:       corev1.PodSpec{NodeName: p.Spec.NodeName, Containers: []corev1.Container{{Ports: api.NamedPorts(p)}}},
		Status:     corev1.PodStatus{PodIP: p.Status.PodIP},
	})
	return value, p.Spec.NodeName, err
}

// peerPiece is what they see of a pod's change; without data: nothing.
func peerPiece(c journal.Changed) (piece, error) {
	was, before, _ := peer(c.Old) // what could not be read was not seen
	is, node, err := peer(c.New)
	if err != nil || bytes.Equal(was, is) {
		return piece{}, err
	}
	record := c.New
	if is == nil {
		record, node = nil, before
	}
	data, err := encodeChange(c.Seq, keyOf(c), record, is, c.Because())
	return piece{at: c.Seq, data: data, not: node}, err
}

// peerPieces lets bases that are sent at about the same time encode each pod once: with the
// first policy all machines need one. Nothing is kept when none is sent.
type peerPieces struct {
	mu   sync.Mutex
	last weak.Pointer[encodedPeers]
}

func (p *peerPieces) shared(pods int) *encodedPeers {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.last.Value()
	if known == nil || known.size.Load() > 2*int64(pods) { // most are of pods as they no longer are
		known = &encodedPeers{}
		p.last = weak.Make(known)
	}
	return known
}

type encodedPeers struct {
	pieces sync.Map // by *journal.Record
	size   atomic.Int64
}

// of is what a base says of a pod.
func (e *encodedPeers) of(r *journal.Record) (piece, error) {
	if p, ok := e.pieces.Load(r); ok {
		return p.(piece), nil
	}
	p, err := peerPiece(journal.Changed{New: r})
	if err != nil {
		return p, err
	}
	if _, there := e.pieces.LoadOrStore(r, p); !there {
		e.size.Add(1)
	}
	return p, nil
}
