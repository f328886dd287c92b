package apiserver

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// warnAboutKeptData warns a user whose deletion of a PVC, namespace or PersistentVolume frees no disk space.
func (a admission) warnAboutKeptData(ctx context.Context, req kadmission.Attributes) {
	deleted, ok := req.GetOldObject().(api.Object)
	if !ok || strings.HasPrefix(userName(req.GetUserInfo()), "system:serviceaccount:kube-system:") {
		return
	}
	hub := a.store.Hub()
	warnAboutClaim := func(namespace, name string) {
		claim := journal.GetOrSkip[*corev1.PersistentVolumeClaim](hub, namespace, name)
		if claim != nil && claim.Spec.VolumeName != "" {
			pv := journal.GetOrSkip[*corev1.PersistentVolume](hub, "", claim.Spec.VolumeName)
			warning.AddWarning(ctx, "", keptDataWarning(claim, pv)) // an empty one is dropped
		}
	}
	switch req.GetResource().GroupResource().String() {
	case api.Claims:
		warnAboutClaim(deleted.GetNamespace(), deleted.GetName())
	case "namespaces":
		for _, record := range hub.Snapshot().List(api.Claims, deleted.GetName()) {
			warnAboutClaim(record.Key.Namespace, record.Key.Name)
		}
	case api.Volumes:
		pv := journal.GetOrSkip[*corev1.PersistentVolume](hub, "", deleted.GetName())
		if status, ok := statusWithData(pv); ok && retainsData(pv) {
			const text = `the data of volume %s is kept, because its reclaim policy is Retain: "troupe volume rm-orphan %s/%s" frees its space`
			warning.AddWarning(ctx, "", fmt.Sprintf(text, pv.Name, status.Node, status.Disk))
		}
	}
}

// keptDataWarning returns the warning for the deletion of claim, or "". pv is the volume that claim names, or nil.
func keptDataWarning(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) string {
	status, ok := statusWithData(pv)
	if !ok || pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != claim.UID { // a PVC can name any volume
		return ""
	}
	if retainsData(pv) {
		return fmt.Sprintf("the data of PVC %s is kept until an administrator removes it, because volume %s has the reclaim policy Retain", claim.Name, pv.Name)
	}
	options, err := volumepolicy.OptionsOf(status.Parameters, nil)
	if err != nil || options.KeepDeleted == 0 || pv.DeletionTimestamp != nil {
		return ""
	}
	return fmt.Sprintf(`the data of PVC %s is kept for %s: an administrator can free its space with "troupe delete pv %s", or recover it with "troupe volume undelete"`,
		claim.Name, duration.HumanDuration(options.KeepDeleted), pv.Name)
}

// statusWithData returns false unless pv is a built-in volume that has a disk.
func statusWithData(pv *corev1.PersistentVolume) (persistent.Status, bool) {
	if pv == nil || !persistent.Ours(pv) {
		return persistent.Status{}, false
	}
	status, err := persistent.StatusOf(pv)
	return status, err == nil && status.Disk != ""
}

func retainsData(pv *corev1.PersistentVolume) bool {
	return pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}
