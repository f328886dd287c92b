// Package keptvolumes finds the kept data of deleted and replaced volumes, and decides who sees it and which of it
// "troupe volume undelete" recovers by default.
package keptvolumes

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Volume is a built-in volume with data that no PVC uses.
type Volume struct {
	PV     *corev1.PersistentVolume
	Status persistent.Status
	persistent.Kept
	// EarlierNamespace is set if the PVC's namespace no longer exists, although another may have its name.
	EarlierNamespace bool
	// LastDeletion is set for the data of a PVC's last deletion, if that has not been undone.
	LastDeletion bool
}

// Claim returns the name of the PVC that had the data.
func (v Volume) Claim() string { return v.PV.Spec.ClaimRef.Name }

// Query selects kept volumes.
type Query struct {
	Namespace string // empty: all
	// Admin includes the data of earlier namespaces, which may have been other teams'.
	Admin bool
	Now   time.Time
}

// Find returns the kept volumes that q selects, newest first.
func Find(state *journal.State, q Query) (kept []Volume) {
	undone := map[string][]persistent.Undeletion{} // by namespace
	for _, pv := range journal.ListOrSkip[*corev1.PersistentVolume](state, "") {
		ref := pv.Spec.ClaimRef
		if !persistent.Ours(pv) || ref == nil || q.Namespace != "" && ref.Namespace != q.Namespace {
			continue
		}
		status, _ := persistent.StatusOf(pv) // an unreadable status has no disk
		if persistent.IsClaimedBy(pv, claimOf(state, pv)) {
			undone[ref.Namespace] = append(undone[ref.Namespace], status.Undeleted)
			continue
		}
		if !HasKeptData(pv, status) {
			continue
		}
		earlier := persistent.IsOfEarlierNamespace(pv, status, journal.GetOrSkip[*corev1.Namespace](state, "", ref.Namespace))
		if q.Admin || !earlier {
			kept = append(kept, Volume{PV: pv, Status: status, Kept: persistent.KeptOf(pv, status, q.Now), EarlierNamespace: earlier})
		}
	}
	slices.SortStableFunc(kept, func(a, b Volume) int {
		return cmp.Or(b.Time.Compare(a.Time), b.PV.CreationTimestamp.Compare(a.PV.CreationTimestamp.Time))
	})
	markLastDeletions(state, kept, undone)
	return kept
}

// HasKeptData reports whether the data of a built-in volume outlives its PVC.
func HasKeptData(pv *corev1.PersistentVolume, status persistent.Status) bool {
	options, err := volumepolicy.OptionsOf(status.Parameters, nil)
	if err != nil || status.Disk == "" || pv.DeletionTimestamp != nil {
		return false
	}
	return options.KeepDeleted > 0 || pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}

// claimOf returns the present PVC that has the name in a volume's claimRef, or nil.
func claimOf(state *journal.State, pv *corev1.PersistentVolume) *corev1.PersistentVolumeClaim {
	return journal.GetOrSkip[*corev1.PersistentVolumeClaim](state, pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name)
}

// markLastDeletions sets LastDeletion in kept, which is sorted newest first. undone has the deletions that were undone.
func markLastDeletions(state *journal.State, kept []Volume, undone map[string][]persistent.Undeletion) {
	seen := map[string]bool{} // by PVC
	for i, v := range kept {
		if v.Reason != persistent.PVCDeleted || seen[persistent.ClaimOf(v.PV)] {
			continue
		}
		seen[persistent.ClaimOf(v.PV)] = true
		superseded := isSettled(state, v) || hasLaterNamespace(state, v, kept[:i], undone[v.PV.Spec.ClaimRef.Namespace])
		kept[i].LastDeletion = !superseded
	}
}

// isSettled reports whether the present PVC of v's name must keep its data, unless the user names v. That is so after
// an undelete, and for a copy of configuration, which is newer than v.
func isSettled(state *journal.State, v Volume) bool {
	claim := claimOf(state, v.PV)
	if claim == nil {
		return false
	}
	if v.Status.Annotations[persistent.CopyRecordAnnotation] != "" {
		return true
	}
	live := journal.GetOrSkip[*corev1.PersistentVolume](state, "", claim.Spec.VolumeName)
	if live == nil || live.Spec.ClaimRef == nil || !persistent.IsClaimedBy(live, claim) {
		return false
	}
	status, _ := persistent.StatusOf(live) // empty for other provisioners' volumes
	return !status.Undeleted.Deleted.IsZero()
}

// hasLaterNamespace reports whether another namespace of the same name has been deleted since v's. Recovering that
// namespace's volumes must not bring v along.
func hasLaterNamespace(state *journal.State, v Volume, newer []Volume, undone []persistent.Undeletion) bool {
	if !v.EarlierNamespace {
		return false
	}
	namespace := v.PV.Spec.ClaimRef.Namespace
	current := journal.GetOrSkip[*corev1.Namespace](state, "", namespace)
	for _, u := range undone {
		inCurrent := current != nil && u.NamespaceUID == current.UID
		if !inCurrent && u.NamespaceUID != v.Status.NamespaceUID && u.Deleted.After(v.Time) {
			return true
		}
	}
	return slices.ContainsFunc(newer, func(other Volume) bool {
		sameName := other.PV.Spec.ClaimRef.Namespace == namespace
		otherNamespace := other.EarlierNamespace && other.Status.NamespaceUID != v.Status.NamespaceUID
		// A node can report a container's files after the namespace is gone, so their UID and time say nothing about it.
		return sameName && otherNamespace && other.Reason != persistent.ContainerFiles
	})
}
