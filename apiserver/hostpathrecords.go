package apiserver

import (
	"context"
	"errors"
	"maps"
	"reflect"

	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api/persistent"
)

// protectHostPathRecords lets only administrators decide which of a node's files are backed up and restored. Others can
// have the permission to write PersistentVolumes, for example to back up their own.
func (a admission) protectHostPathRecords(ctx context.Context, req kadmission.Attributes) error {
	v, ok := req.GetObject().(*core.PersistentVolume)
	if !ok || !persistent.IsHostPathRecord(v.Name) {
		return nil
	}
	if _, isRecord := v.Annotations[persistent.HostPathAnnotation]; !isRecord {
		return nil
	}
	old, _ := req.GetOldObject().(*core.PersistentVolume)
	isUnchanged := old != nil && maps.Equal(old.Annotations, v.Annotations) && reflect.DeepEqual(old.Spec.ClaimRef, v.Spec.ClaimRef)
	if isUnchanged || a.isFromAdministrator(ctx, req) {
		return nil
	}
	return kadmission.NewForbidden(req, errors.New("only a cluster administrator can have a host path backed up or restored"))
}
