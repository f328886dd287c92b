package persistentvolumes

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

// This file carries out requests to back up, move, restore, import, adopt or fail over a volume. A request
// arrives as an annotation and becomes Status.Job (unrelated to a Kubernetes Job). Except for a backup, a
// job prepares a target disk (Next), copies data to it (Filled), blocks new pods (Stopped, the "hold"),
// deletes the running pods, and switches disks. Status.Copy is the standby copy on a second node, and
// Status.Copied is the time of its data.

const (
	// stopMargin is how long a pod may take to terminate beyond its grace period.
	stopMargin = 2 * time.Minute
	// siblingsWait is how long to wait for the same request on the pod's other volumes.
	siblingsWait = 30 * time.Second
	siblingsPoll = 200 * time.Millisecond
)

// acceptRequest turns the volume's request annotation into a job.
func (v *volume) acceptRequest() []command.Change {
	status, job := &v.status, &persistent.Job{Request: *persistent.RequestOf(v.pv), Began: v.now}
	delete(v.taskByKind, measuring) // an earlier failure must not fail this job
	switch status.Job = job; {
	case status.Disk == "" && !job.Verb.Replaces():
		return v.finishJob(errors.New("the volume has no data yet: restore it from a backup, or import its data"))
	case job.Verb == persistent.Import: // held from the start, because a pod's writes would be lost
		job.Next, job.Stopped, v.mayHaveMounted = v.newPlace(cmp.Or(job.Node, status.Node)), v.now, nil
	case job.Verb == persistent.BackUp:
	case job.Verb == persistent.Move && job.Node == status.Node:
		return v.finishJob(fmt.Errorf("the volume is already on node %s", status.Node))
	case job.Verb == persistent.Move && status.CopyNewer && v.claim != nil:
		return v.finishJob(errors.New("the volume " + v.rolledBackAdvice().String()))
	case job.Verb == persistent.Move && job.Node == status.Copy.Node && !status.Copied.IsZero():
		job.Next = status.Copy
	case job.Verb == persistent.Move, job.Verb == persistent.Restore:
		job.Next = v.newPlace(cmp.Or(job.Node, status.Node))
	case job.Verb == persistent.FailOver && status.Copied.IsZero():
		return v.finishJob(errors.New(`the volume has no standby copy: if its node still works, use "troupe volume move --to NODE", which loses nothing; otherwise restore a backup with "troupe volume restore --to NODE"`))
	case job.Verb == persistent.FailOver:
		job.Next = status.Copy
	case job.Verb == persistent.Adopt && isReferenced(v.hub, persistent.Place{Node: job.Node, Disk: job.Disk}):
		return v.finishJob(fmt.Errorf("disk %s on node %s belongs to a volume: only orphaned data can be adopted", job.Disk, job.Node))
	case job.Verb == persistent.Adopt:
		job.Next, job.Filled = persistent.Place{Node: job.Node, Disk: job.Disk}, true
	case job.Verb == persistent.Undelete:
		job.Next.Node = job.Node
	default:
		return v.finishJob(fmt.Errorf("the annotation %s contains an unknown request: use \"troupe volume\" to set it", persistent.RequestAnnotation))
	}
	return v.saveStatus()
}

// advanceJob performs the job's next step.
func (v *volume) advanceJob() []command.Change {
	job := v.status.Job
	if job.Verb == persistent.Undelete {
		return v.advanceUndelete(job)
	}
	if r := persistent.RequestOf(v.pv); r == nil || r.ID != job.ID {
		return v.finishJob(errors.New("the request was canceled"))
	}
	if !job.Checked && job.Verb.Replaces() && v.diskReachable() {
		return v.checkDisk(job)
	}
	if err := v.checkJob(job); err != nil {
		return v.finishJob(err)
	}
	if job.Verb == persistent.Import {
		if err := v.importObstacle(); err != nil {
			return v.finishJob(err)
		}
	}
	if job.Verb == persistent.Move { // the target needs the size of the current disk
		if measured, op := v.measureDisk(); measured == nil {
			return v.failIfPermanent(op)
		}
		if changes := v.recordDiskSize(); changes != nil {
			return changes
		}
	}
	switch {
	case job.Verb == persistent.Import && len(v.podsBlockingImport()) > 0: // all are terminating
		return v.stopMountingPods(job)
	case job.Verb == persistent.BackUp:
		repository := cmp.Or(job.Repository, v.backups.Repository)
		return v.runTransfer(job, "backup", v.backUp(repository, backupRequestOf(job)), func() []command.Change {
			warnings := v.recordBackup(repository, job.Began)
			return append(v.finishJob(nil), warnings...)
		})
	case job.Next.Path == "": // the target disk is not prepared yet
		prepare := v.makeDisk
		if job.Verb == persistent.Adopt {
			prepare = v.findOrphan
		}
		made, op := ensureTask(&v.tasks, requesting, job.ID+"make", prepare(job.Next))
		if made == nil {
			return v.failIfPermanent(op)
		}
		job.Next.Path = made.Path
		return v.saveStatus()
	case job.Verb == persistent.Import:
		return v.awaitUpload()
	case v.awaitsImages(job):
		return v.fetchImagesFor(job)
	case !job.Filled:
		return v.runTransfer(job, "fill", v.initialTransfer(job), func() []command.Change { job.Filled = true; return v.saveStatus() })
	case job.Stopped.IsZero():
		return v.blockNewPods(job)
	case len(v.mountingPods()) > 0:
		return v.stopMountingPods(job)
	case job.Verb == persistent.Move: // copy what the pods wrote since the first pass
		return v.runTransfer(job, "rest", v.copyTo(job.Next, messages.CopyMode_COPY_MODE_FINAL), v.switchDisk)
	}
	return v.switchDisk()
}

// checkJob returns why job cannot continue, or nil.
func (v *volume) checkJob(job *persistent.Job) error {
	from := v.status.Node
	switch sourceErr := v.checkNodes(from); {
	case job.Verb == persistent.BackUp, job.Verb == persistent.Move && sourceErr != nil:
		return sourceErr
	case witness.Is(v.node(job.Next.Node)):
		return fmt.Errorf("node %s is a witness, which stores no volumes: choose another node", job.Next.Node)
	case job.Verb == persistent.FailOver && sourceErr == nil && !job.Force && v.status.CopyNewer:
		return fmt.Errorf("the copy lacks what was written since node %s went back to older data: add --force to use it", from)
	case job.Verb == persistent.FailOver && sourceErr == nil && !job.Force:
		return fmt.Errorf("node %s is reachable and has newer data than the copy: use \"troupe volume move\" to lose no data, or add --force if the node's disk has failed", from)
	case sourceErr != nil && v.status.Disk != "" && !v.fenced():
		advice := liveness.Fencing(from).In("") // the PVC's users read it
		if job.Next.Node == from {
			advice += ", and choose another node with --to"
		}
		return fmt.Errorf("%w, and its pods may still be running: %s", sourceErr, advice)
	case sourceErr != nil && job.Next.Node == from:
		return fmt.Errorf("%w: choose another node with --to", sourceErr)
	}
	if err := v.checkNodes(job.Next.Node); err != nil || !job.Stopped.IsZero() {
		return err
	}
	for _, p := range v.scheduledPods() {
		if metav1.GetControllerOf(p) == nil && p.DeletionTimestamp == nil && !waitsInPlace(job, p) {
			return fmt.Errorf("pod %s must be stopped and has no controller to re-create it: delete the pod first", p.Name)
		}
		if to := v.node(job.Next.Node); to != nil && job.Verb == persistent.Move {
			if why := cmp.Or(placementObstacle(v.hub, to, p), resourceShortage(v.hub, to, p)); why != "" {
				return phrase.Format("pod %s cannot run on node %s: %s", phrase.Name(api.KeyOf(p)), to.Name, why)
			}
		}
	}
	if job.Verb == persistent.FailOver && !job.Force {
		if err := v.failoverObstacle(); err != nil {
			return fmt.Errorf("%w; fix that, or add --force", err)
		}
	}
	return nil
}

// waitsInPlace reports whether p, which no controller would re-create, can keep waiting for its
// volume: it cannot have the missing disk, and the new disk is on its node.
func waitsInPlace(job *persistent.Job, p *corev1.Pod) bool {
	return job.Missing && p.Spec.NodeName == job.Next.Node && metav1.GetControllerOf(p) == nil
}

// failoverObstacle returns why the volume's pods could not run on the standby copy's node. A failover would
// then lose the newest data for nothing.
func (v *volume) failoverObstacle() error {
	to := v.node(v.status.Copy.Node)
	if to == nil { // it can be deleted after the caller has checked it
		return fmt.Errorf("node %s, which had the standby copy, no longer exists", v.status.Copy.Node)
	}
	for _, p := range v.pods {
		if why := placementObstacle(v.hub, to, p); why != "" {
			return phrase.Format("pod %s cannot run on node %s: %s", phrase.Name(api.KeyOf(p)), to.Name, why)
		}
	}
	for _, other := range v.siblingVolumes() {
		if other.Node != to.Name && (other.Copy.Node != to.Name || other.Copied.IsZero()) {
			return fmt.Errorf("its pod has another volume on node %s, which has no copy on node %s", other.Node, to.Name)
		}
	}
	return nil
}

// initialTransfer returns the transfer that fills the job's target disk while the pods still run.
func (v *volume) initialTransfer(job *persistent.Job) transfer {
	switch {
	case job.Verb == persistent.Restore:
		return v.restore(*job)
	case job.Verb == persistent.FailOver:
		return v.findCopy()
	case job.Next == v.status.Copy: // the standby copy must remain valid for a failover
		return v.copyTo(job.Next, messages.CopyMode_COPY_MODE_PAUSED)
	}
	return v.copyTo(job.Next, messages.CopyMode_COPY_MODE_ROUGH)
}

// runTransfer runs one of job's transfers, and calls onSuccess when it has succeeded.
func (v *volume) runTransfer(job *persistent.Job, phase string, do transfer, onSuccess step) []command.Change {
	kind := requesting
	if job.Verb == persistent.BackUp {
		kind = backingUpOnRequest
	}
	done, op := ensureTask(&v.tasks, kind, job.ID+phase, do)
	if done == nil {
		return v.failIfPermanent(op)
	}
	addFigures(&job.Figures, done)
	return onSuccess()
}

// failIfPermanent fails the job if op has failed permanently. Otherwise the job keeps waiting.
func (v *volume) failIfPermanent(op *task) []command.Change {
	if !op.failedPermanently() {
		return nil
	}
	if job := v.status.Job; job.Verb == persistent.BackUp {
		v.recordBackupError(cmp.Or(job.Repository, v.backups.Repository), op.err)
	}
	return v.finishJob(op.err)
}

// blockNewPods blocks new pods from using the volume. A move first waits for the pod's other volumes, so that the pod
// stops only once.
func (v *volume) blockNewPods(job *persistent.Job) []command.Change {
	for _, other := range v.siblingVolumes() {
		follows := other.Job != nil && other.Job.Next.Node == job.Next.Node
		switch {
		case job.Verb != persistent.Move, other.Node == job.Next.Node, follows && other.Job.Filled:
			continue
		case !follows && v.reachedOrRequeue(job.Began.Add(siblingsWait)):
			return v.finishJob(fmt.Errorf("its pod has another volume, which stays on node %s", other.Node))
		}
		v.reachedOrRequeue(v.now.Add(siblingsPoll))
		return nil
	}
	job.Stopped, v.mayHaveMounted = v.now, nil
	return v.saveStatus()
}

// mountingPods returns the pods that may have the volume mounted. It excludes pods created during the hold: their
// node does not mount the volume, and a controller that sets nodeName keeps creating them.
func (v *volume) mountingPods() []*corev1.Pod {
	if v.mayHaveMounted == nil {
		v.mayHaveMounted = map[types.UID]bool{}
		for _, p := range v.scheduledPods() {
			v.mayHaveMounted[p.UID] = !waitsInPlace(v.status.Job, p)
		}
	}
	return slices.DeleteFunc(v.scheduledPods(), func(p *corev1.Pod) bool { return !v.mayHaveMounted[p.UID] })
}

// stopMountingPods deletes the mountingPods, and fails the job if one does not terminate in time.
func (v *volume) stopMountingPods(job *persistent.Job) (changes []command.Change) {
	for _, p := range v.mountingPods() {
		if v.reachedOrRequeue(job.Stopped.Add(time.Duration(*p.Spec.TerminationGracePeriodSeconds)*time.Second + stopMargin)) {
			return v.finishJob(fmt.Errorf("pod %s did not terminate in time: run \"troupe why pod %[1]s\" for the cause", p.Name))
		}
		if p.DeletionTimestamp == nil {
			changes = append(changes, v.evict(p))
		}
	}
	return changes
}

// switchDisk makes the job's disk the volume's current disk. A move has copied everything, so the old disk is
// deleted. After any other job the old disk may hold data that the new one lacks, so it goes into Former, to be kept
// as a released volume. The same goes for the standby copy after a restore, import or adoption (Replaces).
func (v *volume) switchDisk() []command.Change {
	status, job := &v.status, v.status.Job
	if job.Verb == persistent.Move {
		v.discard(status.Place)
	} else if status.Disk != "" && !job.Missing {
		v.keep(status.Place, keptReason(job.Verb, status.Annotations))
	}
	switch {
	case job.Verb.Replaces() && !status.Copied.IsZero(): // it may hold newer data
		v.keep(status.Copy, keptCopyReason(job.Verb, status.Annotations))
		fallthrough
	case job.Next == status.Copy:
		v.forgetCopy()
	case job.Next.Node == status.Copy.Node, job.Verb != persistent.Move: // only a move continues the disk's generations
		v.discardCopy()
	}
	v.discardReplacement()
	if job.Verb != persistent.Move {
		status.Origin = persistent.Origin{Verb: job.Verb, Disk: job.Next.Disk}
	}
	status.Place, job.Figures.Paused = job.Next, v.now.Sub(job.Stopped)
	changes := v.finishJob(nil)
	for _, p := range v.scheduledPods() { // the scheduler may have bound pods before it saw the hold
		if p.Spec.NodeName != status.Node && p.DeletionTimestamp == nil && metav1.GetControllerOf(p) != nil {
			changes = append(changes, v.evict(p))
		}
	}
	return changes
}

// finishJob ends the job and records its outcome in the status and an Event.
func (v *volume) finishJob(failed error) []command.Change {
	status, job := &v.status, v.status.Job
	status.Job, status.Outcome = nil, &persistent.Outcome{ID: job.ID, Figures: job.Figures}
	v.generationsCompared = false
	var outcomeEvent command.Change
	switch at := formatTime(job.Figures.Moment); {
	case failed != nil:
		if status.Outcome.Error = failed.Error(); job.Next != status.Copy && job.Verb != persistent.Adopt {
			v.discard(job.Next)
		}
		outcomeEvent = v.event(corev1.EventTypeWarning, "RequestFailed", "The %s failed, and the volume is unchanged: %v", cmp.Or(job.Verb, "request"), failed)
	case job.Verb == persistent.BackUp:
		outcomeEvent = v.event(corev1.EventTypeNormal, "BackedUp", "Backup %s was written and verified", job.Figures.Backup)
	case job.Verb == persistent.Move:
		outcomeEvent = v.event(corev1.EventTypeNormal, "Moved", "The volume was moved to node %s", status.Node)
	case job.Verb == persistent.Adopt:
		outcomeEvent = v.event(corev1.EventTypeNormal, "Adopted", "The volume now uses disk %s on node %s", status.Disk, status.Node)
	case job.Verb == persistent.Undelete:
		outcomeEvent = v.event(corev1.EventTypeNormal, "Undeleted", "The PVC's deletion was undone, and its data is on node %s", status.Node)
	case job.Verb == persistent.Import:
		outcomeEvent = v.event(corev1.EventTypeNormal, "Imported", "User %q imported the volume's data on node %s", job.Upload.User, status.Node)
	case job.Verb == persistent.Restore:
		outcomeEvent = v.event(corev1.EventTypeNormal, "Restored", "The volume was restored to its state at %s from backup %s", at, job.Figures.Backup)
	default:
		outcomeEvent = v.event(corev1.EventTypeWarning, "FailedOver", "Failed over to the standby copy on node %s: data written after %s may be missing", status.Node, at)
	}
	updated := persistent.With(v.pv, *status)
	if r := persistent.RequestOf(updated); r != nil && r.ID == job.ID {
		delete(updated.Annotations, persistent.RequestAnnotation)
	}
	return []command.Change{command.Replace(v.pv, updated), outcomeEvent}
}
