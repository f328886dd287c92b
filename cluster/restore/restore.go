// Package restore adapts a state snapshot to the cluster that restores it. That cluster
// may have different nodes, keys and address ranges than the cluster that saved the
// snapshot.
package restore

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
)

// Here is what takes over a saved state.
type Here struct {
	Services netip.Prefix // where its services have their addresses
	Network  clusternet.Options
	Own      *seal.Sealer // its keys
	Theirs   *seal.Sealer // of who saved the state; nil: they are among its own
}

// Amend says what is to be other than it was saved; it is an argument of
// raftlog's Restore. What could not be used afterwards is an error.
func (h Here) Amend(saved, now *journal.State) ([]journal.Change, error) {
	if err := errors.Join(features.CheckAgent(saved, "the snapshot"), h.checkAddresses(saved)); err != nil {
		return nil, err
	}
	changes, err := join.Amend(saved, now)
	if err != nil {
		return nil, err
	}
	for _, f := range []func(saved, now *journal.State) ([]journal.Change, error){h.secrets, homeless, reprieved} {
		more, err := f(saved, now)
		if err != nil {
			return nil, err
		}
		changes = append(more, changes...) // a token's Secret is removed after it was sealed anew
	}
	return changes, nil
}

// secrets seals with the keys of here what theirs open.
func (h Here) secrets(saved, _ *journal.State) (changes []journal.Change, err error) {
	for _, r := range saved.List(api.Secrets, "") {
		_, err := h.Own.Open(r.Key, r.Value)
		if err == nil {
			continue
		}
		if h.Theirs == nil {
			return nil, errors.Join(err, errors.New("pass the seal.key file of the server that saved the snapshot with --seal-key"))
		}
		plain, err := h.Theirs.Open(r.Key, r.Value)
		if err != nil {
			return nil, fmt.Errorf("--seal-key: %w", err)
		}
		changes = append(changes, journal.Change{Key: r.Key, Value: h.Own.Seal(r.Key, plain), Index: r.Index})
	}
	return changes, nil
}

// homeless lets the pods of machines that are not here be placed anew. They are
// new pods of the same names: should their machines still run the old ones,
// those are not taken for them.
func homeless(saved, now *journal.State) (changes []journal.Change, err error) {
	for _, r := range saved.List("pods", "") {
		o, err := r.Object()
		if err != nil {
			return nil, err
		}
		p := o.(*corev1.Pod)
		if _, here := now.Get(api.Key{Resource: "nodes", Name: p.Spec.NodeName}); here || p.Spec.NodeName == "" || p.DeletionTimestamp != nil || api.Ended(p.Status.Phase) {
			continue
		}
		p = p.DeepCopy()
		p.UID, p.CreationTimestamp, p.Spec.NodeName = types.UID(uuid.NewString()), metav1.NewTime(time.Now()), ""
		p.Status = corev1.PodStatus{Phase: corev1.PodPending, QOSClass: p.Status.QOSClass}
		value, err := api.Encode(p)
		if err != nil {
			return nil, err
		}
		changes = append(changes, journal.Change{Key: r.Key, Value: value, Index: api.Indexes(p)})
	}
	return changes, nil
}

// reprieved lets the time for which the volumes of deleted claims are kept begin anew: one
// may have been undeleted since, and have data that is in use.
func reprieved(saved, _ *journal.State) (changes []journal.Change, err error) {
	for _, r := range saved.List(api.Volumes, "") {
		o, err := r.Object()
		if err != nil {
			return nil, err
		}
		v := o.(*corev1.PersistentVolume)
		status, unreadable := persistent.StatusOf(v) // such a one is left alone by its actor too
		if !persistent.Ours(v) || unreadable != nil || status.Trimmed.IsZero() {
			continue
		}
		status.Trimmed, status.Retention = time.Time{}, persistent.Retention{}
		v = persistent.With(v, status)
		value, err := api.Encode(v)
		if err != nil {
			return nil, err
		}
		changes = append(changes, journal.Change{Key: r.Key, Value: value, Index: api.Indexes(v)})
	}
	return changes, nil
}
