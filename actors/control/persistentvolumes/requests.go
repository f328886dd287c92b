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

const (
	// stopMargin is how long a pod may take to terminate beyond its grace period.
	stopMargin = 2 * time.Minute
	// siblingsWait is how long to wait for the same request on the pod's other volumes.
	siblingsWait = 30 * time.Second
	siblingsPoll = 200 * time.Millisecond
)

// accept turns the volume's request annotation into a job.
func (v *volume) accept() []command.Change {
	s, j := &v.status, &persistent.Job{Request: *persistent.RequestOf(v.object), Began: v.now}
	switch s.Job = j; {
	case s.Disk == "" && !j.Verb.Replaces():
		return v.finish(errors.New("the volume has no data yet: restore it from a backup, or import its data"))
	case j.Verb == persistent.Import: // held from the start, because a pod's writes would be lost
		j.Next, j.Stopped, v.ending = v.newPlace(cmp.Or(j.Node, s.Node)), v.now, nil
	case j.Verb == persistent.BackUp:
	case j.Verb == persistent.Move && j.Node == s.Node:
		return v.finish(fmt.Errorf("the volume is already on node %s", s.Node))
	case j.Verb == persistent.Move && s.CopyNewer && v.claim != nil:
		return v.finish(errors.New("the volume " + v.rolledBackAdvice().String()))
	case j.Verb == persistent.Move && j.Node == s.Copy.Node && !s.Copied.IsZero():
		j.Next = s.Copy
	case j.Verb == persistent.Move, j.Verb == persistent.Restore:
		j.Next = v.newPlace(cmp.Or(j.Node, s.Node))
	case j.Verb == persistent.FailOver && s.Copied.IsZero():
		return v.finish(errors.New(`the volume has no standby copy: restore a backup with "troupe volume restore --to NODE" instead`))
	case j.Verb == persistent.FailOver:
		j.Next = s.Copy
	case j.Verb == persistent.Adopt && v.referenced(persistent.Place{Node: j.Node, Disk: j.Disk}):
		return v.finish(fmt.Errorf("disk %s on node %s belongs to a volume: only orphaned data can be adopted", j.Disk, j.Node))
	case j.Verb == persistent.Adopt:
		j.Next, j.Filled = persistent.Place{Node: j.Node, Disk: j.Disk}, true
	default:
		return v.finish(fmt.Errorf("the annotation %s contains an unknown request: use \"troupe volume\" to set it", persistent.RequestAnnotation))
	}
	return v.save()
}

// advanceJob performs the job's next step.
func (v *volume) advanceJob() []command.Change {
	j := v.status.Job
	if r := persistent.RequestOf(v.object); r == nil || r.ID != j.ID {
		return v.finish(errors.New("the request was canceled"))
	}
	if !j.Checked && j.Verb.Replaces() && v.usable() {
		return v.checkDisk(j)
	}
	if err := v.obstacle(j); err != nil {
		return v.finish(err)
	}
	if j.Verb == persistent.Import {
		if err := v.importObstacle(); err != nil {
			return v.finish(err)
		}
	}
	switch {
	case j.Verb == persistent.Import && len(v.importHolders()) > 0: // all are terminating
		return v.stopHolders(j)
	case j.Verb == persistent.BackUp:
		repository := cmp.Or(j.Repository, v.options.BackupTo)
		return v.runTransfer(j, "backup", v.backUp(repository, &messages.BackUpDisk{Keep: j.Keep}), func() []command.Change {
			warnings := v.recordBackup(repository, j.Began)
			return append(v.finish(nil), warnings...)
		})
	case j.Next.Path == "":
		prepare := v.makeDisk
		if j.Verb == persistent.Adopt {
			prepare = v.findOrphan
		}
		made, e := ensureTask(&v.tasks, requesting, j.ID+"make", prepare(j.Next))
		if made == nil {
			return v.failIfPermanent(e)
		}
		j.Next.Path = made.Path
		return v.save()
	case j.Verb == persistent.Import:
		return v.awaitUpload()
	case !j.Filled:
		return v.runTransfer(j, "fill", v.filling(j), func() []command.Change { j.Filled = true; return v.save() })
	case j.Stopped.IsZero():
		return v.hold(j)
	case len(v.holders()) > 0:
		return v.stopHolders(j)
	case j.Verb == persistent.Move:
		return v.runTransfer(j, "rest", v.copyTo(j.Next, messages.CopyMode_COPY_MODE_FINAL), v.switchDisk)
	}
	return v.switchDisk()
}

// obstacle returns why j cannot continue, or nil.
func (v *volume) obstacle(j *persistent.Job) error {
	from := v.status.Node
	switch gone := v.unavailable(from); {
	case j.Verb == persistent.BackUp, j.Verb == persistent.Move && gone != nil:
		return gone
	case witness.Is(v.node(j.Next.Node)):
		return fmt.Errorf("node %s is a witness, which stores no volumes: choose another node", j.Next.Node)
	case j.Verb == persistent.FailOver && gone == nil && !j.Force && v.status.CopyNewer:
		return fmt.Errorf("the copy lacks what was written since node %s went back to older data: add --force to use it", from)
	case j.Verb == persistent.FailOver && gone == nil && !j.Force:
		return fmt.Errorf("node %s is reachable and has newer data than the copy: use \"troupe volume move\" to lose no data, or add --force if the node's disk has failed", from)
	case gone != nil && v.status.Disk != "" && !v.fenced():
		advice := liveness.Fencing(from).In("") // the PVC's users read it
		if j.Next.Node == from {
			advice += ", and choose another node with --to"
		}
		return fmt.Errorf("%w, and its pods may still be running: %s", gone, advice)
	case gone != nil && j.Next.Node == from:
		return fmt.Errorf("%w: choose another node with --to", gone)
	}
	if err := v.unavailable(j.Next.Node); err != nil || !j.Stopped.IsZero() {
		return err
	}
	for _, p := range v.scheduledPods() {
		if metav1.GetControllerOf(p) == nil && p.DeletionTimestamp == nil && !waitsInPlace(j, p) {
			return fmt.Errorf("pod %s must be stopped and has no controller to re-create it: delete the pod first", p.Name)
		}
		if to := v.node(j.Next.Node); j.Verb == persistent.Move {
			if why := cmp.Or(placementObstacle(v.hub, to, p), resourceShortage(v.hub, to, p)); why != "" {
				return phrase.Format("pod %s cannot run on node %s: %s", phrase.Name(api.KeyOf(p)), to.Name, why)
			}
		}
	}
	if j.Verb == persistent.FailOver && !j.Force {
		if err := v.failoverObstacle(); err != nil {
			return fmt.Errorf("%w; fix that, or add --force", err)
		}
	}
	return nil
}

// waitsInPlace reports whether p, which no controller would re-create, can keep waiting for its
// volume: it cannot have the missing disk, and the new disk is on its node.
func waitsInPlace(j *persistent.Job, p *corev1.Pod) bool {
	return j.Missing && p.Spec.NodeName == j.Next.Node && metav1.GetControllerOf(p) == nil
}

// failoverObstacle returns why the volume's pods could not run on the standby copy's node. A failover would
// then lose the newest data for nothing.
func (v *volume) failoverObstacle() error {
	to := v.node(v.status.Copy.Node)
	for _, p := range v.pods {
		if why := placementObstacle(v.hub, to, p); why != "" {
			return phrase.Format("pod %s cannot run on node %s: %s", phrase.Name(api.KeyOf(p)), to.Name, why)
		}
	}
	for _, other := range v.siblings() {
		if other.Node != to.Name && (other.Copy.Node != to.Name || other.Copied.IsZero()) {
			return fmt.Errorf("its pod has another volume on node %s, which has no copy on node %s", other.Node, to.Name)
		}
	}
	return nil
}

func (v *volume) filling(j *persistent.Job) transfer {
	switch {
	case j.Verb == persistent.Restore:
		return v.restore(*j)
	case j.Verb == persistent.FailOver:
		return v.findCopy()
	case j.Next == v.status.Copy: // the standby copy must remain valid for a failover
		return v.copyTo(j.Next, messages.CopyMode_COPY_MODE_PAUSED)
	}
	return v.copyTo(j.Next, messages.CopyMode_COPY_MODE_ROUGH)
}

// runTransfer runs one of j's transfers, and calls then when it has succeeded.
func (v *volume) runTransfer(j *persistent.Job, which string, do transfer, then step) []command.Change {
	done, e := ensureTask(&v.tasks, requesting, j.ID+which, do)
	if done == nil {
		return v.failIfPermanent(e)
	}
	addFigures(&j.Figures, done)
	return then()
}

// failIfPermanent fails the job if e has failed permanently. Otherwise the job keeps waiting.
func (v *volume) failIfPermanent(e *task) []command.Change {
	if !e.failedPermanently() {
		return nil
	}
	if j := v.status.Job; j.Verb == persistent.BackUp {
		v.recordBackupError(cmp.Or(j.Repository, v.options.BackupTo), e.err)
	}
	return v.finish(e.err)
}

// hold blocks new pods from using the volume. A move first waits for the pod's other volumes, so that the pod
// stops only once.
func (v *volume) hold(j *persistent.Job) []command.Change {
	for _, other := range v.siblings() {
		follows := other.Job != nil && other.Job.Next.Node == j.Next.Node
		switch {
		case j.Verb != persistent.Move, other.Node == j.Next.Node, follows && other.Job.Filled:
			continue
		case !follows && v.reached(j.Began.Add(siblingsWait)):
			return v.finish(fmt.Errorf("its pod has another volume, which stays on node %s", other.Node))
		}
		v.reached(v.now.Add(siblingsPoll))
		return nil
	}
	j.Stopped, v.ending = v.now, nil
	return v.save()
}

// holders returns the pods that may have the volume mounted. It excludes pods created during the hold: their
// node does not mount the volume, and a controller that sets nodeName keeps creating them.
func (v *volume) holders() []*corev1.Pod {
	if v.ending == nil {
		v.ending = map[types.UID]bool{}
		for _, p := range v.scheduledPods() {
			v.ending[p.UID] = !waitsInPlace(v.status.Job, p)
		}
	}
	return slices.DeleteFunc(v.scheduledPods(), func(p *corev1.Pod) bool { return !v.ending[p.UID] })
}

// stopHolders deletes the holders, and fails the job if one does not terminate in time.
func (v *volume) stopHolders(j *persistent.Job) (changes []command.Change) {
	for _, p := range v.holders() {
		if v.reached(j.Stopped.Add(time.Duration(*p.Spec.TerminationGracePeriodSeconds)*time.Second + stopMargin)) {
			return v.finish(fmt.Errorf("pod %s did not terminate in time: run \"troupe why pod %[1]s\" for the cause", p.Name))
		}
		if p.DeletionTimestamp == nil {
			changes = append(changes, command.BeginDelete(p, v.now))
		}
	}
	return changes
}

// switchDisk makes the job's disk the volume's current disk.
func (v *volume) switchDisk() []command.Change {
	s, j := &v.status, v.status.Job
	if j.Verb == persistent.Move {
		v.discard(s.Place)
	} else if s.Disk != "" && !j.Missing {
		s.Former = append(s.Former, s.Place)
	}
	switch {
	case j.Verb.Replaces() && !s.Copied.IsZero(): // it may hold newer data
		s.Former = append(s.Former, s.Copy)
		fallthrough
	case j.Next == s.Copy:
		v.forgetCopy()
	case j.Next.Node == s.Copy.Node, j.Verb != persistent.Move: // only a move continues the disk's generations
		v.discardCopy()
	}
	v.discardReplacement()
	s.Place, j.Figures.Paused = j.Next, v.now.Sub(j.Stopped)
	changes := v.finish(nil)
	for _, p := range v.scheduledPods() { // the scheduler may have bound pods before it saw the hold
		if p.Spec.NodeName != s.Node && p.DeletionTimestamp == nil && metav1.GetControllerOf(p) != nil {
			changes = append(changes, command.BeginDelete(p, v.now))
		}
	}
	return changes
}

// finish ends the job and records its outcome in the status and an Event.
func (v *volume) finish(failed error) []command.Change {
	s, j := &v.status, v.status.Job
	s.Job, s.Outcome = nil, &persistent.Outcome{ID: j.ID, Figures: j.Figures}
	v.compared = false
	var outcomeEvent command.Change
	switch at := stamp(j.Figures.Moment); {
	case failed != nil:
		if s.Outcome.Error = failed.Error(); j.Next != s.Copy && j.Verb != persistent.Adopt {
			v.discard(j.Next)
		}
		outcomeEvent = v.event(corev1.EventTypeWarning, "RequestFailed", "The %s failed, and the volume is unchanged: %v", cmp.Or(j.Verb, "request"), failed)
	case j.Verb == persistent.BackUp:
		outcomeEvent = v.event(corev1.EventTypeNormal, "BackedUp", "Backup %s was written and verified", j.Figures.Backup)
	case j.Verb == persistent.Move:
		outcomeEvent = v.event(corev1.EventTypeNormal, "Moved", "The volume was moved to node %s", s.Node)
	case j.Verb == persistent.Adopt:
		outcomeEvent = v.event(corev1.EventTypeNormal, "Adopted", "The volume now uses disk %s on node %s", s.Disk, s.Node)
	case j.Verb == persistent.Import:
		outcomeEvent = v.event(corev1.EventTypeNormal, "Imported", "User %q imported the volume's data on node %s", j.Upload.User, s.Node)
	case j.Verb == persistent.Restore:
		outcomeEvent = v.event(corev1.EventTypeNormal, "Restored", "The volume was restored to its state at %s from backup %s", at, j.Figures.Backup)
	default:
		outcomeEvent = v.event(corev1.EventTypeWarning, "FailedOver", "Failed over to the standby copy on node %s: data written after %s may be missing", s.Node, at)
	}
	is := persistent.With(v.object, *s)
	if r := persistent.RequestOf(is); r != nil && r.ID == j.ID {
		delete(is.Annotations, persistent.RequestAnnotation)
	}
	return []command.Change{command.Replace(v.object, is), outcomeEvent}
}
