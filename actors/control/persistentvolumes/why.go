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
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

// Explain implements [reconcile.Explainer] for PVCs of any StorageClass.
func (c *claim) Explain(api.Key, time.Time) *messages.Reason {
	o, class := c.read()
	if o == nil {
		return nil
	}
	if pods := c.hub.Index(api.Claiming(c.key), "pods"); o.DeletionTimestamp != nil && len(pods) > 0 {
		return why.Since(why.Warn(why.Stuck("VolumeInUse", "is blocked from deletion while pod %s uses it", phrase.Name(pods[0].Key))), o.DeletionTimestamp.Time, time.Time{})
	}
	if r := reconcile.Leaving(c.hub.Snapshot(), o); r != nil {
		return r
	}
	switch {
	case o.Spec.VolumeName != "" && volumeOf(c.hub, c.key) == nil:
		return why.Stuck("VolumeNotFound", "refers to volume %s, which does not exist", o.Spec.VolumeName)
	case o.Status.Phase == corev1.ClaimBound:
		return why.Actor(why.Volumes+"/"+o.Spec.VolumeName, c.key)
	}
	return why.Since(c.pending(o, class), o.CreationTimestamp.Time, time.Time{})
}

func (c *claim) pending(o *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) *messages.Reason {
	node, ours := o.Annotations[storagehelpers.AnnSelectedNode], class != nil && class.Provisioner == persistent.Provisioner
	switch pods := reconcile.NonTerminalPods(c.hub.Snapshot(), api.Claiming(c.key)); {
	case o.Spec.VolumeName != "":
		return why.Waiting("VolumeBinding", "is not bound to volume %s yet: the volume must be available and match the PVC", o.Spec.VolumeName)
	case class == nil:
		return why.Stuck("ClassNotFound", "has no volume: no PersistentVolume matches it, and there is no StorageClass %q to provision one", storagehelpers.GetPersistentVolumeClaimClass(o))
	case ours && node != "":
		return why.Waiting("Provisioning", "is being provisioned on node %s", node)
	case ours && c.failure != "":
		return why.Stuck("ProvisioningFailed", "cannot be provisioned: %s", c.failure)
	case node != "" || !ours && *class.VolumeBindingMode == storagev1.VolumeBindingImmediate:
		return why.Waiting("Provisioning", "is waiting for provisioner %s to create a volume: check that the provisioner is running", class.Provisioner)
	case len(pods) > 0 && pods[0].Spec.NodeName != "":
		return why.Stuck("SchedulerBypassed", "is provisioned when the scheduler places its first pod, but pod %s sets nodeName and bypasses the scheduler: use a nodeSelector instead", phrase.Name(api.KeyOf(pods[0])))
	}
	return why.Done("will be provisioned when its first pod is scheduled")
}

// Explain implements [reconcile.Explainer] for a volume or its PVC.
func (s *state) Explain(_ api.Key, now time.Time) *messages.Reason {
	v, err := s.read()
	if err != nil {
		return why.Stuck("InvalidVolume", "is not being reconciled: %v", phrase.Plain(err))
	}
	if v != nil {
		return v.why(now)
	}
	o := get[*corev1.PersistentVolume](s.hub, api.Volumes, "", s.key.Name)
	switch {
	case o == nil:
		return nil
	case o.DeletionTimestamp != nil:
		return reconcile.Leaving(s.hub.Snapshot(), o)
	case o.Status.Phase == corev1.VolumeFailed:
		return why.Stuck("ReclaimFailed", "cannot be reclaimed: %s", o.Status.Message)
	}
	return why.Done("is %s", o.Status.Phase)
}

func (v *volume) why(now time.Time) *messages.Reason {
	s := v.status
	if v.claim != nil && s.Job == nil && v.missing() {
		return why.Stuck("DataMissing", "%s", v.missingAdvice())
	}
	for _, c := range v.taskKinds() {
		if e := v.all[c]; e.err != nil && failureReasons[c] != "" && c != backingUp && c != copying {
			return whyFailed(c, e)
		}
	}
	backup := v.whyBackup(now)
	switch until := volumepolicy.KeptUntil(v.object, s); {
	case s.Job != nil && (s.Job.Verb != persistent.BackUp || backup == nil):
		return why.Since(v.whyBusy(s.Job), s.Job.Began, time.Time{})
	case v.object.DeletionTimestamp != nil && len(s.Waste) > 0:
		return why.For(why.Waiting("Deleting", "is waiting for node %s to delete its data", s.Waste[0].Node), why.Object(api.Key{Resource: "nodes", Name: s.Waste[0].Node}))
	case v.object.DeletionTimestamp != nil && v.claim != nil:
		return why.Warn(why.Stuck("VolumeMarkedForDeletion", "will lose its data as soon as the PVC is deleted, because volume %s is marked for deletion", v.object.Name))
	case !until.IsZero():
		return why.Done("has no PVC and is retained until %s: run %s to recover it", stamp(until), phrase.AdminCommand("troupe volume undelete"))
	case v.claim == nil:
		return why.Done("has no PVC and is retained until you delete it")
	case s.Disk == "":
		r := why.Stuck("RestoreFailed", "has no data because its restore or import failed: repeat that, or delete the PVC")
		if s.Outcome != nil && s.Outcome.Error != "" {
			why.Append(r, "; the last error was: %s", s.Outcome.Error)
		}
		return r
	case !v.usable():
		return v.whyLost()
	case s.CopyNewer:
		return why.Stuck("DataRolledBack", "%s", v.rolledBackAdvice())
	case v.all[copying] != nil && v.all[copying].err != nil:
		return why.Warn(whyFailed(copying, v.all[copying]))
	case backup != nil:
		return backup
	case v.failoverInactive() != nil:
		return why.Warn(why.Stuck("FailoverInactive", "does not fail over automatically yet, because %v", phrase.Plain(v.failoverInactive())))
	case slices.ContainsFunc(v.claim.Status.Conditions, awaitsRestart):
		return why.Warn(why.Stuck("ResizePending", "will be expanded when its pod is re-created: its node cannot expand a mounted file system"))
	}
	r := v.whyStandby()
	if warning := s.BackupWarning(repositoriesIn(v.hub)); warning != "" {
		why.Append(r, "; %s", warning)
	}
	return r
}

func whyFailed(c taskKind, e *task) *messages.Reason {
	return why.Since(why.Stuck(why.Code(failureReasons[c]), "cannot be %s: %v", c, phrase.Plain(e.err)), time.Time{}, e.next)
}

func (v *volume) whyBusy(j *persistent.Job) *messages.Reason {
	switch pods := v.scheduledPods(); {
	case j.Verb == persistent.BackUp:
		return why.Waiting("BackingUp", "is being backed up")
	case j.Verb == persistent.Import && (j.Next.Path != "" || len(pods) == 0):
		return why.Waiting("ImportingData", "has an import in progress on node %s: its pods start when that is complete", j.Next.Node)
	case j.Verb == persistent.Import:
		return why.For(why.Waiting("StoppingPods", "has an import that is waiting for its pods to terminate"), why.Object(api.KeyOf(pods[0])))
	case j.Verb == persistent.Adopt && (j.Stopped.IsZero() || len(pods) == 0):
		return why.Waiting("AdoptingDisk", "is adopting disk %s on node %s", j.Disk, j.Node)
	case j.Stopped.IsZero() || len(pods) == 0:
		return why.Waiting("CopyingData", "has a %s in progress: its data is being copied to node %s", j.Verb, j.Next.Node)
	default:
		return why.For(why.Waiting("StoppingPods", "has a %s in progress and is waiting for its pods to terminate", j.Verb), why.Object(api.KeyOf(pods[0])))
	}
}

func (v *volume) whyStandby() *messages.Reason {
	switch s := v.status; {
	case v.options.CopySchedule == nil:
		return why.Done("is on node %s", s.Node)
	case witness.Is(v.node(v.options.CopyTo)):
		return why.Warn(why.Stuck("StandbyOnWitness", "cannot get the requested standby copy: node %s is a witness, which stores no volumes; set the annotation troupe.sh/copy-to to another node", v.options.CopyTo))
	case s.Copy.Disk == "":
		return why.Warn(why.Stuck("NoStandby", "has no standby copy: no other node has enough free space and can run its pod"))
	case s.Replacement.Disk != "":
		return why.Warn(why.Waiting("ReplacingStandby", "is getting a new standby copy on node %s, because node %s is down", s.Replacement.Node, s.Copy.Node))
	case v.unavailable(s.Copy.Node) != nil && v.options.CopyTo != s.Copy.Node:
		return why.Warn(why.Stuck("StandbyOutdated", "has a standby copy that is not being updated: %v; it is replaced after %s if another node has enough free space and can run its pod", phrase.Plain(v.unavailable(s.Copy.Node)), replaceAfter))
	case v.unavailable(s.Copy.Node) != nil:
		return why.Warn(why.Stuck("StandbyOutdated", "has a standby copy that is not being updated: %v; set the annotation troupe.sh/copy-to to use another node", phrase.Plain(v.unavailable(s.Copy.Node))))
	case s.Trouble == noRecentCopy && s.Copied.IsZero():
		return why.Warn(why.Stuck("StandbyOutdated", "still has no complete standby copy on node %s: check that node's disk and its connection to node %s", s.Copy.Node, s.Node))
	case s.Trouble == noRecentCopy:
		return why.Warn(why.Stuck("StandbyOutdated", "has a standby copy as of %s, and its update is overdue: a backup or the update itself is taking long", stamp(s.Copied)))
	case s.Copied.IsZero():
		return why.Waiting("CreatingStandby", "is getting its first standby copy on node %s", s.Copy.Node)
	default:
		return why.Done("is on node %s, with a standby copy as of %s on node %s", s.Node, stamp(s.Copied), s.Copy.Node)
	}
}

func (v *volume) whyLost() *messages.Reason {
	s, since := v.status, time.Time{}
	text := fmt.Sprintf("is on node %s, which is no longer in the cluster", s.Node)
	n := v.node(s.Node)
	if diskFailed(n) {
		text, since = fmt.Sprintf("is on node %s, whose disk has failed", s.Node), *downSince(n)
	} else if downSince(n) != nil {
		text, since = fmt.Sprintf("is on node %s, which is unreachable", s.Node), *downSince(n)
	}
	lacks := func(at time.Time) string {
		if since.After(at) && !at.Equal(unknownTime) {
			return fmt.Sprintf("lacks data written after %s, %s before the node went down", stamp(at), since.Sub(at).Round(time.Second))
		}
		return "lacks data written after " + stamp(at)
	}
	var first phrase.Text
	if !v.fenced() {
		first = phrase.Format("%s; then ", liveness.Fencing(s.Node))
	}
	named := "-n " + v.claim.Namespace + " " + v.claim.Name
	failover := phrase.AdminCommand("troupe volume failover " + named)
	r := why.Stuck("VolumeNodeLost", "%s, and has neither a standby copy nor a backup: bring the node back", text)
	backups := s.LastBackups(repositoriesIn(v.hub))
	reachable := slices.IndexFunc(backups, v.restorable)
	switch {
	case !s.Copied.IsZero() && v.unavailable(s.Copy.Node) == nil && v.failoverObstacle() != nil:
		r = why.Stuck("VolumeNodeLost", "%s; the copy on node %s %s, and cannot take over: %v", text, s.Copy.Node, lacks(s.Copied), phrase.Plain(v.failoverObstacle()))
	case !s.Copied.IsZero() && v.options.FailOver && v.manualOnly() != nil:
		r = why.Stuck("VolumeNodeLost", "%s; the copy on node %s %s. The volume does not fail over automatically, because %v. Wait for the node, or %srun %s",
			text, s.Copy.Node, lacks(s.Copied), phrase.Plain(v.manualOnly()), first, failover)
	case !s.Copied.IsZero() && v.options.FailOver && v.unavailable(s.Copy.Node) == nil:
		r = why.Warn(why.Waiting("FailoverPending", "%s; the copy on node %s %s, and takes over after %s, once no pod can still be running on the failed node", text, s.Copy.Node, lacks(s.Copied), v.options.FailOverAfter))
	case !s.Copied.IsZero():
		r = why.Stuck("VolumeNodeLost", "%s; the copy on node %s %s. Wait for the node, or %srun %s", text, s.Copy.Node, lacks(s.Copied), first, failover)
	case reachable >= 0:
		b := backups[reachable]
		r = why.Stuck("VolumeNodeLost", "%s; the last backup %s. Wait for the node, or %srun %s", text, lacks(b.Time), first, phrase.AdminCommand("troupe volume restore "+named+" --from "+b.Repository+" --to NODE"))
	case len(backups) > 0 && backups[0].Node() == s.Node:
		r = why.Stuck("VolumeNodeLost", "%s, and its backups are on that node too: bring the node back, or attach its backup disk to another node and run %s", text, phrase.AdminCommand("troupe volume repository "+backups[0].Repository+" NODE:/PATH"))
	case len(backups) > 0:
		r = why.Stuck("VolumeNodeLost", "%s, and its backups in repository %s%s are unavailable too: bring back the node or the repository", text, backups[0].Repository, phrase.Admin(" ("+backups[0].Location+")", ""))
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
	return node == "" || v.unavailable(node) == nil
}

func stamp(t time.Time) string {
	if t.Equal(unknownTime) {
		return "an unknown time"
	}
	return t.UTC().Format(time.RFC3339)
}
