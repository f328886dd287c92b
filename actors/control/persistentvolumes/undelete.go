package persistentvolumes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// This file carries out an undelete for a PVC that exists. The job calls off the PVC's pending deletion. If it names
// a released volume, it then takes over that volume's disk in three writes, so that no two volumes ever own one disk:
//
//  1. The job's actor moves the disk from the released volume's Place to its Handover. The job can no longer fail.
//  2. It switches its own volume to that disk.
//  3. The released volume's actor deletes that volume, which has no data left.
//
// Job.Next has no disk until the switch. A leader that does not know the verb therefore fails the job.

// advanceUndelete performs the next step of an undelete.
func (v *volume) advanceUndelete(job *persistent.Job) []command.Change {
	source := v.otherVolume(job.Volume)
	if source != nil && source.status.Handover.Job == job.ID {
		job.Next = source.status.Handover.Place
		v.status.Undeleted = persistent.Undeletion{Deleted: persistent.KeptOf(source.pv, source.status, v.now).Time, NamespaceUID: source.status.NamespaceUID}
		return v.switchDisk()
	}
	switch r := persistent.RequestOf(v.pv); {
	case r == nil || r.ID != job.ID:
		return v.finishJob(errors.New("the request was canceled"))
	case v.claim == nil:
		return v.finishJob(errors.New("the PVC's deletion has completed meanwhile: repeat the command"))
	case v.claim.DeletionTimestamp != nil:
		return v.cancelDeletion()
	case job.Volume == "":
		v.status.Undeleted = persistent.Undeletion{Deleted: job.Began, NamespaceUID: v.status.NamespaceUID}
		return v.finishJob(nil)
	case !canHandOver(source, job):
		return v.finishJob(fmt.Errorf("volume %s is no longer kept", job.Volume))
	case !job.Checked && v.diskReachable():
		return v.checkDisk(job)
	}
	if err := v.checkJob(job); err != nil {
		return v.finishJob(err)
	}
	switch {
	case !job.Filled:
		return v.prepareKeptDisk(job, source.status.Place)
	case job.Stopped.IsZero():
		return v.blockNewPods(job)
	case len(v.mountingPods()) > 0:
		return v.stopMountingPods(job)
	case slices.ContainsFunc(v.siblingVolumes(), preparesUndelete): // no pod must start on a mix of old and new data
		v.reachedOrRequeue(v.now.Add(siblingsPoll))
		return nil
	}
	source.discardCopy()
	source.status.Handover = persistent.Handover{Place: source.status.Place, Volume: v.pv.Name, Job: job.ID}
	source.status.Disk = ""
	return source.saveStatus()
}

// otherVolume returns a built-in volume without its PVC and pods, or nil.
func (v *volume) otherVolume(name string) *volume {
	pv := journal.MustGet[*corev1.PersistentVolume](v.hub, "", name)
	if pv == nil || !persistent.Ours(pv) {
		return nil
	}
	status, err := persistent.StatusOf(pv)
	if err != nil {
		return nil
	}
	return &volume{state: v.state, pv: pv, status: status}
}

// canHandOver reports whether source is a released volume that still has the disk that job has requested.
func canHandOver(source *volume, job *persistent.Job) bool {
	if source == nil || source.pv.DeletionTimestamp != nil || persistent.RequestOf(source.pv) != nil {
		return false
	}
	if ref := source.pv.Spec.ClaimRef; ref != nil {
		claim := journal.MustGet[*corev1.PersistentVolumeClaim](source.hub, ref.Namespace, ref.Name)
		if persistent.IsClaimedBy(source.pv, claim) {
			return false
		}
	}
	return source.status.Disk != "" && source.status.Disk == job.Disk
}

func preparesUndelete(s persistent.Status) bool {
	return s.Job != nil && s.Job.Verb == persistent.Undelete && s.Job.Stopped.IsZero()
}

// cancelDeletion makes a terminating PVC an ordinary one again. Its pods keep running.
func (v *volume) cancelDeletion() []command.Change {
	if ns := v.namespace(); ns != nil && ns.DeletionTimestamp != nil {
		return v.finishJob(fmt.Errorf("namespace %s is being deleted: repeat the command when it is gone", ns.Name))
	}
	updated := v.claim.DeepCopy()
	updated.DeletionTimestamp, updated.DeletionGracePeriodSeconds = nil, nil
	updated.Finalizers = slices.DeleteFunc(updated.Finalizers, func(f string) bool {
		return f == metav1.FinalizerDeleteDependents || f == metav1.FinalizerOrphanDependents
	})
	updated.OwnerReferences = slices.DeleteFunc(updated.OwnerReferences, v.isDeletedOwner)
	return []command.Change{command.Replace(v.claim, updated)}
}

// isDeletedOwner reports whether an owner of the PVC is gone or going, so that the garbage collector would delete the
// PVC again.
func (v *volume) isDeletedOwner(ref metav1.OwnerReference) bool {
	kind := v.hub.Snapshot().KindNamed(schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind())
	if kind == nil {
		return false
	}
	namespace := ""
	if kind.Namespaced {
		namespace = v.claim.Namespace
	}
	owner := reconcile.Lookup(v.hub)(kind.Key(namespace, ref.Name))
	return owner == nil || owner.GetUID() != ref.UID || owner.GetDeletionTimestamp() != nil
}

// prepareKeptDisk checks that a kept disk exists, and expands it to the volume's size.
func (v *volume) prepareKeptDisk(job *persistent.Job, at persistent.Place) []command.Change {
	wanted := v.diskSpec(at)
	if v.unlimited() { // nobody chose that size, so it must not be reserved
		wanted.Size = 0
	}
	prepared, op := ensureTask(&v.tasks, requesting, job.ID+"prepare", func(ctx context.Context) (*messages.Disk, error) {
		switch d, err := v.getDisk(ctx, at); {
		case err != nil:
			return nil, err
		case d == nil:
			return nil, fmt.Errorf("node %s no longer has the data of volume %s", at.Node, job.Volume)
		}
		return callNode(ctx, v.disks, at.Node, messages.DisksClient.GrowDisk, wanted)
	})
	if prepared == nil {
		return v.failIfPermanent(op)
	}
	job.Filled = true
	return v.saveStatus()
}

// completeHandover deletes a volume that has given its disk away, once the other volume has switched to that disk.
func (v *volume) completeHandover() []command.Change {
	handover := v.status.Handover
	if target := v.otherVolume(handover.Volume); target != nil && target.status.Job != nil && target.status.Job.ID == handover.Job {
		v.reachedOrRequeue(v.now.Add(siblingsPoll))
		return nil
	}
	if v.pv.DeletionTimestamp == nil {
		return []command.Change{command.BeginDelete(v.pv, v.now)}
	}
	v.status.Handover = persistent.Handover{}
	return v.saveStatus()
}
