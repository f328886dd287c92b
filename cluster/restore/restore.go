// Package restore adapts a state snapshot to the cluster that restores it. That cluster
// may have different nodes, keys and address ranges than the cluster that saved the
// snapshot. Users' objects come from the snapshot. For Troupe's own state, sources.go decides.
package restore

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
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
	// Warn, if set, is called for each part of the snapshot that does not fit this cluster.
	Warn func(string)
}

// Amend returns the changes that adapt a snapshot to this cluster, for raftlog's Restore. It returns an error
// if the restored state would be unusable.
func (h Here) Amend(saved, now *journal.State) ([]journal.Change, error) {
	if err := errors.Join(features.CheckAgent(saved, "the snapshot"), h.checkAddresses(saved)); err != nil {
		return nil, err
	}
	reencrypted, err := h.reencryptSecrets(saved)
	if err != nil {
		return nil, err
	}
	members, err := join.Amend(saved, now)
	if err != nil {
		return nil, err
	}
	changes := append(reencrypted, members...) // the last change of a key counts
	r := &restoration{Here: h, saved: saved, present: now}
	for _, k := range kinds {
		more, err := r.restoreKind(k)
		if err != nil {
			return nil, err
		}
		changes = append(changes, more...)
	}
	return changes, nil
}

// reencryptSecrets encrypts with h.Own the Secrets that only h.Theirs can decrypt.
func (h Here) reencryptSecrets(saved *journal.State) (changes []journal.Change, err error) {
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

// restoration is one call of [Here.Amend].
type restoration struct {
	Here
	saved, present *journal.State

	// Results of merges that later ones depend on.
	rehearsal   bool               // the snapshot's cluster may still be running
	volumeNodes map[api.Key]string // by PVC, the node that has its data now
}

func (r *restoration) warn(format string, args ...any) {
	if r.Warn != nil {
		r.Warn(fmt.Sprintf(format, args...))
	}
}

// objects are shared with a replica, so they must be copied before a change.
type objects map[api.Key]api.Object

func (all objects) sortedKeys() []api.Key {
	return slices.SortedFunc(maps.Keys(all), func(a, b api.Key) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
}

// restoreKind returns the changes to the snapshot's objects of one kind.
func (r *restoration) restoreKind(k kind) (changes []journal.Change, err error) {
	if k.source == nil {
		return nil, nil
	}
	saved, err := r.read(r.saved, k)
	if err != nil {
		return nil, err
	}
	// An offline restore must succeed although the present state is damaged, or its encryption key is lost.
	present, err := r.read(r.present, k)
	if err != nil {
		r.warn("unreadable objects of this cluster were not kept: %v", err)
	}
	restored := maps.Clone(saved)
	k.source(r, restored, present)
	for _, key := range saved.sortedKeys() {
		if restored[key] == nil {
			changes = append(changes, journal.Change{Key: key}) // no value: a deletion
		}
	}
	for _, key := range restored.sortedKeys() {
		if o := restored[key]; o != saved[key] {
			value, err := api.Encode(o)
			if err != nil {
				return nil, err
			}
			changes = append(changes, journal.Change{Key: key, Value: r.Own.Seal(key, value), Index: api.Indexes(o)})
		}
	}
	return changes, nil
}

// read returns the readable objects of a kind, and the errors of the others.
func (h Here) read(state *journal.State, k kind) (all objects, errs error) {
	all = objects{}
	for _, record := range state.List(k.resource, k.namespace) {
		if !k.includes(record.Key.Name) {
			continue
		}
		o, err := record.Object()
		if err != nil && h.Theirs != nil {
			o, err = h.Theirs.Decoder(api.Decode)(record.Key, record.Value, state.Seq())
		}
		if errs = errors.Join(errs, err); err == nil {
			all[record.Key] = o
		}
	}
	return all, errs
}
