package pki

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A CA rotation has three steps: Start, Switch and Finish. Each returns a signed CAState, which is published in an
// annotation. Every node reads it from its replica of the cluster state, verifies it, and adopts it by storing it
// on disk.

// StateAnnotation holds the signed [CAState]. It is on [StateHolder], because every node's
// replica has the namespaces and that one cannot be deleted.
const StateAnnotation = "troupe.sh/ca-state"

// StateHolder is the object that has the [StateAnnotation].
var StateHolder = api.Key{Resource: "namespaces", Name: metav1.NamespaceSystem}

// Published returns the [StateAnnotation] in a replica, unverified.
func Published(replica *journal.State) string {
	if holder := journal.LookupOrSkip[*corev1.Namespace](replica, StateHolder); holder != nil {
		return holder.Annotations[StateAnnotation]
	}
	return ""
}

// State is the CA state that this node has adopted; nil if it has not joined.
func (s *Store) State() *CAState {
	if h := s.enrollment.Load(); h != nil {
		return h.state
	}
	return nil
}

// Latest returns the published state if it is authentic and newer than the adopted state.
// Otherwise it returns the adopted state. It does no I/O.
func (s *Store) Latest(replica *journal.State) *CAState {
	adopted, signed := s.State(), Published(replica)
	if adopted == nil || signed == "" || signed == adopted.signed {
		return adopted
	}
	if next, err := parseState(signed, adopted.Trusted()); err == nil && next.Generation > adopted.Generation {
		return next
	}
	return adopted
}

// Outdated reports whether a published state is missing, not authentic, or older than [Store.State].
func (s *Store) Outdated(signed string) bool {
	adopted := s.State()
	if signed == adopted.signed {
		return false
	}
	published, err := parseState(signed, adopted.Trusted())
	return err != nil || published.Generation < adopted.Generation
}

// Adopt makes next, which [Store.Latest] returned, this node's state. A server adds the keys
// first ([Store.AddKeys]). Afterwards the node must replace a certificate of next.Previous.
func (s *Store) Adopt(next *CAState) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	enrolled := s.enrollment.Load()
	switch {
	case enrolled == nil:
		return errNotJoined
	case next.Generation <= enrolled.state.Generation:
		return nil
	case enrolled.identity.Server && s.LacksKeys(next):
		return errors.New("this server does not have the new CA's key")
	}
	if err := s.save(next, enrolled.certificate.Leaf, enrolled.cluster); err != nil {
		return err
	}
	if !enrolled.identity.Server {
		return nil
	}
	return s.dropRetiredKeys(next)
}

// Start creates a CA, stores its key, and returns a state in which it is trusted but does not
// sign yet. If from.Next is set, that CA is retired.
func (s *Store) Start(from *CAState) (*CAState, error) {
	signer := s.signingCA(from.Signer)
	if signer == nil {
		return nil, errNoKey(from.Signer)
	}
	ca, err := signer.successor(s.now())
	if err != nil {
		return nil, err
	}
	if err := s.AddKeys(ca); err != nil {
		return nil, err
	}
	next := *from
	next.retire(from.Next)
	// Before the first rotation, the state has only the signer's certificate. This adds its token key and its
	// front proxy CA.
	if next.Signer, err = signer.public(); err != nil {
		return nil, err
	}
	if next.Next, err = ca.public(); err != nil {
		return nil, err
	}
	return s.signNextGeneration(next)
}

// Switch returns a state in which from.Next signs. Every node must already trust that CA.
func (s *Store) Switch(from *CAState) (*CAState, error) {
	next := *from
	next.Previous = from.Signer
	next.Signer = from.Next
	next.Next = nil
	next.Switched = s.now()
	if next.ForPods == nil {
		next.ForPods = from.Signer
	}
	return s.signNextGeneration(next)
}

// Finish returns a state in which from.Previous is no longer trusted. With
// releasePods, pods too get the API server's certificate from the signer.
func (s *Store) Finish(from *CAState, releasePods bool) (*CAState, error) {
	next := *from
	next.retire(from.Previous)
	next.Previous = nil
	if releasePods {
		next.ForPods = nil
	}
	return s.signNextGeneration(next)
}

func (s *CAState) retire(ca *PublicCA) {
	if ca != nil {
		s.Retired = append(slices.Clone(s.Retired), ca.ID())
	}
}

// signNextGeneration gives next its generation and signatures.
func (s *Store) signNextGeneration(next CAState) (*CAState, error) {
	next.Generation++
	var keys []*CA
	for _, ca := range next.Trusted() {
		key := s.signingCA(ca)
		if key == nil {
			return nil, errNoKey(ca)
		}
		keys = append(keys, key)
	}
	return &next, next.sign(keys)
}

func errNoKey(ca *PublicCA) error {
	return fmt.Errorf("this server does not have the key of CA %s", ca.ID())
}

// FollowFile rewrites the file at path whenever a new CA state changes the result of content,
// until ctx ends. written is the file's initial content. FollowFile serves libraries that watch a key file.
func FollowFile(ctx context.Context, hub *journal.Hub, path string, written []byte, content func() ([]byte, error)) error {
	for {
		var next []byte
		var err error
		changed := func(*journal.State) bool {
			next, err = content()
			return err != nil || !slices.Equal(next, written)
		}
		if hub.Until(ctx, changed, StateHolder.Resource) != nil {
			return nil // ctx has ended
		}
		if err == nil {
			err = os.WriteFile(path, next, 0o600)
		}
		if err != nil {
			return err
		}
		written = next
	}
}
