package rules

import (
	"slices"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// A built-in volume keeps its data on one node, and can have backups and a standby copy on a second node.
// [persistent.Status] records their state.

// unwritableClaims makes an observed fault of a volume the pod's first cause, ahead of the crashes that it probably explains.
func unwritableClaims(v view.View, _ *corev1.Pod) (found []rule.Finding) {
	for _, c := range v.Reason.Causes {
		if claims := why.Related(c); why.VariantOf(c) == catalog.Unwritable && len(claims) > 0 {
			cause := proto.CloneOf(c)
			if v.Optional().Need(claims[0]) {
				cause = about(claims[0], why.For(why.Stuck(catalog.NotWorking, "is not writable"), cause))
			}
			found = slices.Concat(found, rule.Supersede(c), rule.First(rule.Causes(rule.Measured, cause)))
		}
	}
	return found
}

// expectedEmptyVolume dismisses the empty volume of a pod or PVC until a pod that writes to it is ready.
func expectedEmptyVolume(v view.View, o api.Object) (found []rule.Finding) {
	for _, c := range v.Reason.Causes {
		if c.Code != catalog.VolumeEmpty {
			continue
		}
		writers := graph.Pods(v, o)
		if len(writers) == 0 {
			writers = view.Indexed[*corev1.Pod](v.Public(), api.Claiming(api.KeyOf(o)), "pods", o.GetNamespace())
		}
		if !slices.ContainsFunc(writers, containersReady) {
			found = append(found, rule.Supersede(c)...)
		}
	}
	return found
}

// lostVolumeNode attributes a PVC's failure to the first node that it needs and that is down.
func lostVolumeNode(v view.View, c *corev1.PersistentVolumeClaim) []rule.Finding {
	if s, ok := volumeStatus(v, c); ok {
		for _, name := range nodesNeeded(v.Public(), v.Reason.Code, s) {
			if v.Exists(view.NodeKey(name)) && isNodeLost(v, name) {
				return rule.Attribute(view.NodeKey(name))
			}
		}
	}
	return nil
}

// nodesNeeded returns the nodes whose loss would explain a PVC's code.
func nodesNeeded(v view.View, code string, s persistent.Status) []string {
	switch code {
	case catalog.VolumeNodeLost, catalog.FailoverPending:
		return []string{s.Node}
	case catalog.CopyFailed, catalog.ReplacingStandby, catalog.StandbyOutdated:
		return []string{s.Copy.Node}
	case catalog.NoStandby: // any node could have taken the copy
		return v.NodeNames()
	case catalog.BackupFailed, catalog.BackupOverdue:
		repository := api.Key{Resource: api.Secrets, Namespace: metav1.NamespaceSystem, Name: persistent.RepositoryPrefix + s.Repository()}
		if secret := view.Get[*corev1.Secret](v, repository); secret != nil {
			return []string{persistent.NodeOf(persistent.LocationOf(secret))}
		}
	}
	return nil
}

// isNodeLost reports whether a node is deleted, unreachable or fenced. A fenced node still sends heartbeats, but its
// data directory has failed or the leader cannot reach it.
func isNodeLost(v view.View, name string) bool {
	n := view.Get[*corev1.Node](v.Public(), view.NodeKey(name))
	return n == nil || nodecondition.IsUnreachable(n) || liveness.Fenced(n)
}

// volumeStatus returns false unless the PVC has a built-in volume.
func volumeStatus(v view.View, c *corev1.PersistentVolumeClaim) (persistent.Status, bool) {
	pv := view.Named[*corev1.PersistentVolume](v.Public(), "", c.Spec.VolumeName)
	if pv == nil || !persistent.Ours(pv) {
		return persistent.Status{}, false
	}
	s, _ := persistent.StatusOf(pv) // an unreadable status has no disk
	return s, true
}

// unsettledClaim selects a PVC that lacks a volume that it needs, or whose volume is busy or failing.
func unsettledClaim(v view.View, c *corev1.PersistentVolumeClaim) []rule.Finding {
	volumeExists := v.Public().Exists(api.Key{Resource: api.Volumes, Name: c.Spec.VolumeName})
	isChanging := slices.ContainsFunc(c.Status.Conditions, func(condition corev1.PersistentVolumeClaimCondition) bool {
		return condition.Type != corev1.PersistentVolumeClaimUnused // every PVC has that one
	})
	if !volumeExists || c.Status.Phase != corev1.ClaimBound || isChanging {
		return rule.ExamineIf(!awaitsConsumer(v, c))
	}
	s, ok := volumeStatus(v, c)
	return rule.ExamineIf(ok && (s.Disk == "" || s.Job != nil || s.Trouble != "" || isNodeLost(v, s.Node)))
}

// awaitsConsumer reports whether a valid PVC of a built-in StorageClass is unbound only because no pod uses it.
func awaitsConsumer(v view.View, c *corev1.PersistentVolumeClaim) bool {
	class := view.Named[*storagev1.StorageClass](v.Public(), "", ptr.Deref(c.Spec.StorageClassName, ""))
	builtIn := class != nil && class.Provisioner == persistent.Provisioner
	if !builtIn || c.Spec.VolumeName != "" || volumepolicy.Unfit(c) != "" {
		return false
	}
	consumers := v.Snapshot().Index(api.Claiming(api.KeyOf(c)), "pods")
	return len(consumers) == 0
}
