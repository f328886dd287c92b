package persistentvolumes

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

// This file produces the output of "troupe why" for PVCs and PersistentVolumes. In a volume's status, Job is
// the request in progress, Copy the standby copy on a second node, Copied the time of that copy's data, and
// Waste the disks that await deletion.

// Explain implements [reconcile.Explainer] for PVCs of any StorageClass.
func (c *claim) Explain(api.Key, time.Time) *messages.Reason {
	o, class := c.read()
	if o == nil {
		return nil
	}
	if pods := c.hub.Index(api.Claiming(c.key), "pods"); o.DeletionTimestamp != nil && len(pods) > 0 {
		return why.Since(why.Stuck(catalog.VolumeInUse, "is blocked from deletion while pod %s uses it", phrase.Name(pods[0].Key)), o.DeletionTimestamp.Time, time.Time{})
	}
	if r := reconcile.Leaving(c.hub.Snapshot(), o); r != nil {
		return r
	}
	switch {
	case o.Spec.VolumeName != "" && volumeOf(c.hub, c.key) == nil:
		return why.Stuck(catalog.VolumeNotFound, "refers to volume %s, which does not exist", o.Spec.VolumeName)
	case o.Status.Phase == corev1.ClaimBound:
		return why.Actor(why.Volumes+"/"+o.Spec.VolumeName, c.key)
	}
	return why.Since(c.explainPending(o, class), o.CreationTimestamp.Time, time.Time{})
}

func (c *claim) explainPending(pvc *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) *messages.Reason {
	node := pvc.Annotations[storagehelpers.AnnSelectedNode]
	search, creation := c.taskByKind[searching], c.taskByKind[provisioning]
	ours := class != nil && class.Provisioner == persistent.Provisioner
	switch pods := reconcile.NonTerminalPods(c.hub.Snapshot(), api.Claiming(c.key)); {
	case pvc.Spec.VolumeName != "":
		return why.Waiting(catalog.VolumeBinding, "is not bound to volume %s yet: the volume must be available and match the PVC", pvc.Spec.VolumeName)
	case class == nil:
		return why.Stuck(catalog.ClassNotFound, "has no volume: no PersistentVolume matches it, and there is no StorageClass %q to provision one", storagehelpers.GetPersistentVolumeClaimClass(pvc))
	case search != nil && search.err != nil:
		return why.Stuck(catalog.ProvisioningFailed, "gets no empty volume, because %v", search.err)
	case creation != nil && creation.failedPermanently():
		return why.Stuck(catalog.ProvisioningFailed, "cannot be provisioned: %s", creation.err.Error())
	case ours && node != "" && pvc.Spec.DataSourceRef != nil:
		source := pvc.Spec.DataSourceRef
		return why.Waiting(catalog.Provisioning, "is waiting for a volume populator to fill it from %s %s: check that the populator is running, and see its temporary PVC and pod", source.Kind, source.Name)
	case ours && node != "":
		return why.Waiting(catalog.Provisioning, "is being provisioned on node %s", node)
	case ours && c.failure != "":
		return why.Stuck(catalog.ProvisioningFailed, "cannot be provisioned: %s", c.failure)
	case node != "" || !ours && *class.VolumeBindingMode == storagev1.VolumeBindingImmediate:
		return why.Waiting(catalog.Provisioning, "is waiting for provisioner %s to create a volume: check that the provisioner is running", class.Provisioner)
	case len(pods) > 0 && pods[0].Spec.NodeName != "":
		return why.Stuck(catalog.SchedulerBypassed, "is provisioned when the scheduler places its first pod, but pod %s sets nodeName and bypasses the scheduler: use a nodeSelector instead", phrase.Name(api.KeyOf(pods[0])))
	}
	return why.Done("will be provisioned when its first pod is scheduled")
}

// Explain implements [reconcile.Explainer] for a volume or its PVC.
func (s *state) Explain(_ api.Key, now time.Time) *messages.Reason {
	v, err := s.read()
	if err != nil {
		return why.Stuck(catalog.InvalidVolume, "is not being reconciled: %v", phrase.Plain(err))
	}
	if v != nil && v.hostPath != nil {
		return v.explainHostPath(now)
	}
	if v != nil {
		return v.explain(now)
	}
	o := journal.MustGet[*corev1.PersistentVolume](s.hub, "", s.key.Name)
	switch {
	case o == nil:
		return nil
	case o.DeletionTimestamp != nil:
		return reconcile.Leaving(s.hub.Snapshot(), o)
	case o.Status.Phase == corev1.VolumeFailed:
		return why.Stuck(catalog.ReclaimFailed, "cannot be reclaimed: %s", o.Status.Message)
	}
	return why.Done("is %s", o.Status.Phase)
}

func (v *volume) explain(now time.Time) *messages.Reason {
	status := v.status
	if v.claim != nil && status.Job == nil && v.diskMissing() {
		return why.Stuck(catalog.DataMissing, "%s", v.missingAdvice())
	}
	for _, kind := range v.taskKinds() {
		if op := v.taskByKind[kind]; op.err != nil && failureReasons[kind] != "" && kind != backingUp && kind != copying {
			return explainFailedTask(kind, op)
		}
	}
	backup := v.explainBackup(now)
	switch until := volumepolicy.KeptUntil(v.pv, status); {
	case status.Job != nil && (status.Job.Verb != persistent.BackUp || backup == nil):
		return why.Since(v.explainJob(status.Job), status.Job.Began, time.Time{})
	case v.pv.DeletionTimestamp != nil && len(status.Waste) > 0:
		return why.For(why.Waiting(catalog.Deleting, "is waiting for node %s to delete its data", status.Waste[0].Node), why.Object(journal.Key[*corev1.Node]("", status.Waste[0].Node)))
	case v.pv.DeletionTimestamp != nil && v.claim != nil:
		return why.Stuck(catalog.VolumeMarkedForDeletion, "will lose its data as soon as the PVC is deleted, because volume %s is marked for deletion", v.pv.Name)
	case !until.IsZero():
		return why.Done("has no PVC and is retained until %s: run %s to recover it", formatTime(until), v.undeleteCommand())
	case v.claim == nil:
		return why.Done("has no PVC and is retained until you delete it")
	case status.Disk == "":
		r := why.Stuck(catalog.RestoreFailed, "has no data because its restore or import failed: repeat that, or delete the PVC")
		if status.Outcome != nil && status.Outcome.Error != "" {
			why.Append(r, "; the last error was: %s", status.Outcome.Error)
		}
		return r
	case !v.diskReachable():
		return v.explainLostNode()
	case status.CopyNewer:
		return why.Stuck(catalog.DataRolledBack, "%s", v.rolledBackAdvice())
	case v.taskByKind[copying] != nil && v.taskByKind[copying].err != nil:
		return explainFailedTask(copying, v.taskByKind[copying])
	case backup != nil:
		return backup
	case v.failoverInactive() != nil:
		return why.Stuck(catalog.FailoverInactive, "does not fail over automatically yet, because %v", phrase.Plain(v.failoverInactive()))
	case slices.ContainsFunc(v.claim.Status.Conditions, awaitsRestart):
		return why.Stuck(catalog.ResizePending, "will be expanded when its pod is re-created: its node cannot expand a mounted file system")
	}
	r := v.explainStandby()
	if unreserved := v.explainUnreserved(); r.Code == catalog.OK && unreserved != nil {
		return unreserved
	}
	if r.Code == catalog.OK && v.lacksSizeLimit() {
		return why.Stuck(catalog.SizeNotEnforced, "can exceed its size of %s, because it was created without a limit: to enforce that size, move the volume, or export and import its files; a smaller size needs a new PVC", v.pv.Spec.Capacity.Storage().String())
	}
	if warning := status.BackupWarning(repositoriesIn(v.hub)); warning != "" {
		why.Append(r, "; %s", warning)
	}
	return r
}

// undeleteCommand returns the quoted command that recovers a released volume.
func (v *volume) undeleteCommand() string {
	claim := v.pv.Spec.ClaimRef
	return `"` + persistent.UndeleteCommand(claim.Namespace, claim.Name, "--volume", v.pv.Name) + `"`
}

func explainFailedTask(kind taskKind, op *task) *messages.Reason {
	return why.Since(why.Stuck(failureReasons[kind], "cannot be %s: %v", kind, phrase.Plain(op.err)), time.Time{}, op.nextAttempt)
}

// explainJob describes the stage of a request in progress. job.Next is the disk that will replace the current one,
// and has a Path once it exists. job.Stopped is zero until the pods have been told to stop.
func (v *volume) explainJob(job *persistent.Job) *messages.Reason {
	switch pods := v.scheduledPods(); {
	case job.Verb == persistent.BackUp:
		return why.Waiting(catalog.BackingUp, "is being backed up")
	case job.Verb == persistent.Import && (job.Next.Path != "" || len(pods) == 0):
		return why.Waiting(catalog.ImportingData, "has an import in progress on node %s: its pods start when that is complete", job.Next.Node)
	case job.Verb == persistent.Import:
		return why.For(why.Waiting(catalog.StoppingPods, "has an import that is waiting for its pods to terminate"), why.Object(api.KeyOf(pods[0])))
	case job.Verb == persistent.Undelete && (job.Stopped.IsZero() || len(pods) == 0):
		return why.Waiting(catalog.AdoptingDisk, "is getting its deleted data back")
	case job.Verb == persistent.Adopt && (job.Stopped.IsZero() || len(pods) == 0):
		return why.Waiting(catalog.AdoptingDisk, "is adopting disk %s on node %s", job.Disk, job.Node)
	case v.awaitsImages(job):
		return why.Waiting(catalog.CopyingData, "has a move in progress: node %s is fetching its pods' images", job.Next.Node)
	case job.Stopped.IsZero() || len(pods) == 0:
		return why.Waiting(catalog.CopyingData, "has a %s in progress: its data is being copied to node %s", job.Verb, job.Next.Node)
	default:
		return why.For(why.Waiting(catalog.StoppingPods, "has a %s in progress and is waiting for its pods to terminate", job.Verb), why.Object(api.KeyOf(pods[0])))
	}
}

func (v *volume) explainStandby() *messages.Reason {
	switch status := v.status; {
	case v.options.CopySchedule == nil:
		return why.Done("is on node %s", status.Node)
	case witness.Is(v.node(v.options.CopyTo)):
		return why.Stuck(catalog.StandbyOnWitness, "cannot get the requested standby copy: node %s is a witness, which stores no volumes; set the annotation troupe.sh/copy-to to another node", v.options.CopyTo)
	case status.Copy.Disk == "":
		return why.Stuck(catalog.NoStandby, "has no standby copy: no other node has enough free space and can run its pod")
	case status.Replacement.Disk != "":
		return why.Waiting(catalog.ReplacingStandby, "is getting a new standby copy on node %s, because node %s is down", status.Replacement.Node, status.Copy.Node)
	case v.checkNodes(status.Copy.Node) != nil && v.options.CopyTo != status.Copy.Node:
		return why.Stuck(catalog.StandbyOutdated, "has a standby copy that is not being updated: %v; it is replaced after %s if another node has enough free space and can run its pod", phrase.Plain(v.checkNodes(status.Copy.Node)), replaceAfter)
	case v.checkNodes(status.Copy.Node) != nil:
		return why.Stuck(catalog.StandbyOutdated, "has a standby copy that is not being updated: %v; set the annotation troupe.sh/copy-to to use another node", phrase.Plain(v.checkNodes(status.Copy.Node)))
	case status.Trouble == noRecentCopy && status.Copied.IsZero():
		return why.Stuck(catalog.StandbyOutdated, "still has no complete standby copy on node %s: check that node's disk and its connection to node %s", status.Copy.Node, status.Node)
	case status.Trouble == noRecentCopy:
		return why.Stuck(catalog.StandbyOutdated, "has a standby copy as of %s, and its update is overdue: check the disk of node %s and its connection to node %s", formatTime(status.Copied), status.Copy.Node, status.Node)
	case status.Copied.IsZero():
		return why.Waiting(catalog.CreatingStandby, "is getting its first standby copy on node %s", status.Copy.Node)
	default:
		return why.Done("is on node %s, with a standby copy as of %s on node %s", status.Node, formatTime(status.Copied), status.Copy.Node)
	}
}

// explainLostNode describes the best way to recover a volume whose node is down, and what data that would
// lose.
func (v *volume) explainLostNode() *messages.Reason {
	status := v.status
	since := time.Time{}
	text := fmt.Sprintf("is on node %s, which is no longer in the cluster", status.Node)
	n := v.node(status.Node)
	if diskFailed(n) {
		text, since = fmt.Sprintf("is on node %s, whose disk has failed", status.Node), *downSince(n)
	} else if downSince(n) != nil {
		text, since = fmt.Sprintf("is on node %s, which is unreachable", status.Node), *downSince(n)
	}
	lacks := func(at time.Time) string {
		if since.After(at) && !at.Equal(unknownTime) {
			return fmt.Sprintf("lacks data written after %s, %s before the node went down", formatTime(at), since.Sub(at).Round(time.Second))
		}
		return "lacks data written after " + formatTime(at)
	}
	var fenceFirst phrase.Text
	if !v.fenced() {
		fenceFirst = phrase.Format("%s; then ", liveness.Fencing(status.Node))
	}
	pvcArgs := "-n " + v.claim.Namespace + " " + v.claim.Name
	failover := phrase.AdminCommand("troupe volume failover " + pvcArgs)
	// A status from a restored snapshot lacks the backups that finished after that snapshot.
	restore := "troupe volume restore --missing"
	if n != nil { // --missing skips the volumes of an unreachable node
		restore = "troupe volume restore " + pvcArgs + " --to NODE"
	}
	r := why.Stuck(catalog.VolumeNodeLost, "%s, and has no standby copy and no recorded backup: bring the node back. If the cluster state was restored from a snapshot, the repository may hold a later backup: %srun %s",
		text, fenceFirst, phrase.AdminCommand(restore))
	backups := status.LastBackups(repositoriesIn(v.hub))
	reachable := slices.IndexFunc(backups, v.restorable)
	switch {
	case !status.Copied.IsZero() && v.checkNodes(status.Copy.Node) == nil && v.failoverObstacle() != nil:
		r = why.Stuck(catalog.VolumeNodeLost, "%s; the copy on node %s %s, and cannot take over: %v", text, status.Copy.Node, lacks(status.Copied), phrase.Plain(v.failoverObstacle()))
	case !status.Copied.IsZero() && v.options.FailOver && v.checkAutoFailover() != nil:
		r = why.Stuck(catalog.VolumeNodeLost, "%s; the copy on node %s %s. The volume does not fail over automatically, because %v. Wait for the node, or %srun %s",
			text, status.Copy.Node, lacks(status.Copied), phrase.Plain(v.checkAutoFailover()), fenceFirst, failover)
	case !status.Copied.IsZero() && v.options.FailOver && v.checkNodes(status.Copy.Node) == nil:
		r = why.Waiting(catalog.FailoverPending, "%s; the copy on node %s %s, and takes over after %s, once no pod can still be running on the failed node", text, status.Copy.Node, lacks(status.Copied), v.options.FailOverAfter)
	case !status.Copied.IsZero():
		r = why.Stuck(catalog.VolumeNodeLost, "%s; the copy on node %s %s. Wait for the node, or %srun %s", text, status.Copy.Node, lacks(status.Copied), fenceFirst, failover)
	case reachable >= 0:
		b := backups[reachable]
		r = why.Stuck(catalog.VolumeNodeLost, "%s; the last backup %s. Wait for the node, or %srun %s", text, lacks(b.Time), fenceFirst, phrase.AdminCommand("troupe volume restore "+pvcArgs+" --from "+b.Repository+" --to NODE"))
	case len(backups) > 0 && backups[0].Node() == status.Node:
		r = why.Stuck(catalog.VolumeNodeLost, "%s, and its backups are on that node too: bring the node back, or attach its backup disk to another node and run %s", text, phrase.AdminCommand("troupe volume repository "+backups[0].Repository+" NODE:/PATH"))
	case len(backups) > 0:
		r = why.Stuck(catalog.VolumeNodeLost, "%s, and its backups in repository %s%s are unavailable too: bring back the node or the repository", text, backups[0].Repository, phrase.Admin(" ("+backups[0].Location+")", ""))
	}
	return why.Since(r, since, time.Time{})
}

// restorable reports whether the repository of b exists and is in a bucket or on a reachable node.
func (v *volume) restorable(b persistent.BackupRecord) bool {
	secret := repositoriesIn(v.hub)(b.Repository)
	if secret == nil {
		return false
	}
	node := persistent.NodeOf(persistent.LocationOf(secret))
	return node == "" || v.checkNodes(node) == nil
}

func formatTime(t time.Time) string {
	if t.Equal(unknownTime) {
		return "an unknown time"
	}
	return t.UTC().Format(time.RFC3339)
}
