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

// Here describes the cluster that restores a snapshot.
type Here struct {
	Services netip.Prefix // its service CIDR
	Network  clusternet.Options
	Own      *seal.Sealer // its encryption keys
	Theirs   *seal.Sealer // the keys of the cluster that saved the snapshot; nil if Own has them
}

// Amend returns the changes that adapt a snapshot to this cluster, for raftlog's Restore. It returns an error
// if the restored state would be unusable.
func (h Here) Amend(saved, now *journal.State) ([]journal.Change, error) {
	if err := errors.Join(features.CheckAgent(saved, "the snapshot"), h.checkAddresses(saved)); err != nil {
		return nil, err
	}
	changes, err := join.Amend(saved, now)
	if err != nil {
		return nil, err
	}
	for _, f := range []func(saved, now *journal.State) ([]journal.Change, error){h.reencryptSecrets, reschedulePods, resetRetention} {
		more, err := f(saved, now)
		if err != nil {
			return nil, err
		}
		changes = append(more, changes...) // a token's deletion must follow its re-encryption
	}
	return changes, nil
}

// reencryptSecrets encrypts with h.Own the Secrets that only h.Theirs can decrypt.
func (h Here) reencryptSecrets(saved, _ *journal.State) (changes []journal.Change, err error) {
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

// reschedulePods unbinds the pods of nodes that are not in this cluster. They keep their names and get new
// UIDs, so they cannot be confused with old pods that those nodes may still run.
func reschedulePods(saved, now *journal.State) (changes []journal.Change, err error) {
	for _, r := range saved.List("pods", "") {
		o, err := r.Object()
		if err != nil {
			return nil, err
		}
		p := o.(*corev1.Pod)
		_, nodeExists := now.Get(api.Key{Resource: "nodes", Name: p.Spec.NodeName})
		inactive := p.DeletionTimestamp != nil || api.Ended(p.Status.Phase)
		if nodeExists || p.Spec.NodeName == "" || inactive {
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

// resetRetention restarts the retention period of the volumes of deleted PVCs. Such a volume may have been
// undeleted since the snapshot, and hold live data.
func resetRetention(saved, _ *journal.State) (changes []journal.Change, err error) {
	for _, r := range saved.List(api.Volumes, "") {
		o, err := r.Object()
		if err != nil {
			return nil, err
		}
		v := o.(*corev1.PersistentVolume)
		status, unreadable := persistent.StatusOf(v) // the volume's actor also ignores an unreadable status
		// Trimmed is set once the retention period has begun.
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
