package reasons

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

// This file adds storage failures to the output of "troupe why". A built-in volume keeps its data on one node, and
// can have backups and a standby copy on a second node. [persistent.Status] records their state.

// The codes of a PVC that pods can use, but whose data is not protected as requested.
var (
	backupCodes  = []string{"BackingUp", "BackupFailed", "BackupOverdue"}
	standbyCodes = []string{"CopyFailed", "CreatingStandby", "FailoverInactive", "NoStandby", "ReplacingStandby", "StandbyOutdated"}
)

// VolumeSubject returns the name of the cause under which a node reports a fault of a PVC's mounted volume.
func VolumeSubject(claim string) string { return "the volume of PVC " + claim }

// dropBackupCauses removes the state of backups and standby copies from the causes of pods. It must
// run before [rollUpCauses], which would pass their severity on.
func dropBackupCauses(r *messages.Reason) {
	if r.Resource == "pods" {
		r.Causes = slices.DeleteFunc(r.Causes, func(c *messages.Reason) bool {
			return c.Resource == api.Claims && (slices.Contains(backupCodes, c.Code) || slices.Contains(standbyCodes, c.Code))
		})
	}
	for _, c := range r.Causes {
		dropBackupCauses(c)
	}
}

// refineStorage attributes a pod's failure to its PVC, and a PVC's failure to a lost node.
func (d *diagnosis) refineStorage(ctx context.Context, r *messages.Reason, o api.Object) {
	switch o := o.(type) {
	case *corev1.Pod:
		for _, claim := range api.ClaimsOf(o) {
			d.attributeToClaim(r, claim)
		}
	case *corev1.PersistentVolumeClaim:
		if s, ok := volumeStatus(d.snapshot, o); ok {
			d.addLostNode(ctx, r, d.nodesNeeded(r.Code, s)...)
		}
	}
}

// attributeToClaim makes an observed fault of a volume the pod's first cause, ahead of the crashes that it probably explains.
func (d *diagnosis) attributeToClaim(pod *messages.Reason, claim api.Key) {
	i := slices.IndexFunc(pod.Causes, func(c *messages.Reason) bool { return c.Name == VolumeSubject(claim.Name) })
	if i < 0 {
		return
	}
	cause := pod.Causes[i]
	if d.viewer.CanRead(claim) {
		cause = why.For(why.Stuck("NotWorking", "is not writable"), cause)
		cause.Resource, cause.Namespace, cause.Name = claim.Resource, claim.Namespace, claim.Name
	}
	others := slices.Delete(pod.Causes, i, i+1)
	pod.Causes = slices.Insert(others, 0, cause)
}

// nodesNeeded returns the nodes whose loss would explain a PVC's code.
func (q *inquiry) nodesNeeded(code string, s persistent.Status) []string {
	switch code {
	case "VolumeNodeLost", "FailoverPending":
		return []string{s.Node}
	case "CopyFailed", "ReplacingStandby", "StandbyOutdated":
		return []string{s.Copy.Node}
	case "NoStandby": // any node could have taken the copy
		return q.nodeNames()
	case "BackupFailed", "BackupOverdue":
		o, _ := volumepolicy.OptionsOf(s.Parameters, s.Annotations) // the API has validated both
		repository := api.Key{Resource: api.Secrets, Namespace: metav1.NamespaceSystem, Name: persistent.RepositoryPrefix + o.BackupTo}
		if secret, ok := q.object(repository).(*corev1.Secret); ok {
			return []string{persistent.NodeOf(persistent.LocationOf(secret))}
		}
	}
	return nil
}

// addLostNode adds the first of nodes that is down as a cause, without raising the severity of r.
// Unlike [diagnosis.explainFailing] it repeats a node, so that each of a workload's PVCs is grouped under it.
func (d *diagnosis) addLostNode(ctx context.Context, r *messages.Reason, nodes ...string) {
	for _, name := range nodes {
		key := api.Key{Resource: "nodes", Name: name}
		if !d.exists(key) || !isNodeLost(d.snapshot, name) || !d.viewer.CanRead(key) {
			continue
		}
		causes := []*messages.Reason{d.askActors(ctx, key)}
		if r.Severity < messages.Severity_SEVERITY_ERROR {
			downgradeToWarning(causes)
		}
		r.Causes = append(r.Causes, causes...)
		return
	}
}

// isNodeLost reports whether a node is deleted, unreachable or fenced. A fenced node still sends heartbeats, but its
// data directory has failed or the leader cannot reach it.
func isNodeLost(hub *journal.State, name string) bool {
	record, _ := hub.Get(api.Key{Resource: "nodes", Name: name})
	n, ok := reconcile.Object(record).(*corev1.Node)
	return !ok || nodecondition.IsUnreachable(n) || liveness.Fenced(n)
}

// volumeStatus returns false unless the PVC has a built-in volume.
func volumeStatus(hub *journal.State, c *corev1.PersistentVolumeClaim) (persistent.Status, bool) {
	record, _ := hub.Get(api.Key{Resource: api.Volumes, Name: c.Spec.VolumeName})
	v, ok := reconcile.Object(record).(*corev1.PersistentVolume)
	if !ok || !persistent.Ours(v) {
		return persistent.Status{}, false
	}
	s, _ := persistent.StatusOf(v) // an unreadable status has no disk
	return s, true
}

// pvcMayHaveProblem reports whether a PVC lacks a volume that it needs, or its volume is busy or failing.
func pvcMayHaveProblem(hub *journal.State, c *corev1.PersistentVolumeClaim) bool {
	_, volumeExists := hub.Get(api.Key{Resource: api.Volumes, Name: c.Spec.VolumeName})
	isChanging := slices.ContainsFunc(c.Status.Conditions, func(condition corev1.PersistentVolumeClaimCondition) bool {
		return condition.Type != corev1.PersistentVolumeClaimUnused // every PVC has that one
	})
	if !volumeExists || c.Status.Phase != corev1.ClaimBound || isChanging {
		return !awaitsConsumer(hub, c)
	}
	s, ok := volumeStatus(hub, c)
	return ok && (s.Disk == "" || s.Job != nil || s.Trouble != "" || isNodeLost(hub, s.Node))
}

// awaitsConsumer reports whether a valid PVC of a built-in StorageClass is unbound only because no pod uses it.
func awaitsConsumer(hub *journal.State, c *corev1.PersistentVolumeClaim) bool {
	record, _ := hub.Get(api.Key{Resource: api.StorageClasses, Name: ptr.Deref(c.Spec.StorageClassName, "")})
	class, ok := reconcile.Object(record).(*storagev1.StorageClass)
	builtIn := ok && class.Provisioner == persistent.Provisioner
	if !builtIn || c.Spec.VolumeName != "" || volumepolicy.Unfit(c) != "" {
		return false
	}
	consumers := hub.Index(api.Claiming(api.KeyOf(c)), "pods")
	return len(consumers) == 0
}

// isStaleVolumeWarning reports whether a warning of the volume controller must not be added to r, the
// reason of o. The controller itself reports the failures that last, so only one-time events count.
func (q *inquiry) isStaleVolumeWarning(e *corev1.Event, o api.Object, r *messages.Reason) bool {
	switch {
	case e.Source.Component != persistent.Provisioner, e.Reason == "ProvisioningFailed":
		return false
	case e.Reason == "FailedOver":
		return !q.isRecent(eventTime(e))
	case e.Reason != "RequestFailed":
		return true
	case r.State != stateDone && r.Code != "Notice": // a failed request leaves the volume unchanged, so it explains no other problem
		return true
	}
	var s persistent.Status
	if c, ok := o.(*corev1.PersistentVolumeClaim); ok {
		s, _ = volumeStatus(q.snapshot, c)
	}
	lastRequestSucceeded := s.Outcome != nil && s.Outcome.Error == ""
	scheduledRunSince := s.Scheduled.Unix() > eventTime(e).Unix()
	return lastRequestSucceeded || scheduledRunSince
}
