package annotations

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
)

// metadataSite is the metadata of an object or of a template in it.
type metadataSite struct {
	metav1.Object
	kind string // empty for an operator's custom resource
	path string
}

// appendPlaces appends every place in o that can have annotations: its own metadata first, then that of its templates.
func appendPlaces(places []metadataSite, o api.Object) []metadataSite {
	places = append(places, metadataSite{o, kindOf(o), "metadata"})
	var template *corev1.PodTemplateSpec
	var volumes []corev1.Volume
	path := "spec.template.metadata"
	switch o := o.(type) {
	case *corev1.Pod:
		volumes = o.Spec.Volumes
	case *corev1.ReplicationController:
		template = o.Spec.Template
	case *appsv1.Deployment:
		template = &o.Spec.Template
	case *appsv1.ReplicaSet:
		template = &o.Spec.Template
	case *appsv1.DaemonSet:
		template = &o.Spec.Template
	case *appsv1.StatefulSet:
		template = &o.Spec.Template
		for i := range o.Spec.VolumeClaimTemplates {
			places = append(places, metadataSite{&o.Spec.VolumeClaimTemplates[i], pvc, "spec.volumeClaimTemplates[].metadata"})
		}
	case *batchv1.Job:
		template = &o.Spec.Template
	case *batchv1.CronJob:
		places = append(places, metadataSite{&o.Spec.JobTemplate, "Job", "spec.jobTemplate.metadata"})
		template, path = &o.Spec.JobTemplate.Spec.Template, "spec.jobTemplate.spec.template.metadata"
	}
	if template != nil {
		places = append(places, metadataSite{template, pod, path})
		volumes = template.Spec.Volumes
	}
	for i := range volumes {
		if e := volumes[i].Ephemeral; e != nil && e.VolumeClaimTemplate != nil {
			places = append(places, metadataSite{e.VolumeClaimTemplate, pvc, "volumes[].ephemeral.volumeClaimTemplate.metadata"})
		}
	}
	return places
}

func kindOf(o api.Object) string {
	if v, ok := o.(*corev1.PersistentVolume); ok && persistent.HostPathOf(v) != nil {
		return pvc // it takes the backup settings of one
	}
	if _, custom := o.(runtime.Unstructured); custom {
		if gvk := o.GetObjectKind().GroupVersionKind(); slices.Contains(customGroups, gvk.Group) {
			return gvk.Kind
		}
	} else if kind := api.KindOf(o); kind != nil {
		return kind.GroupKind().Kind
	}
	return ""
}

// Inherited reports whether a built-in controller copies the labels or annotations of o from another
// object, where a mistake is reported instead. A PVC does not count: it never follows its template's changes.
func Inherited(o api.Object) bool {
	kind := kindOf(o)
	if owner := metav1.GetControllerOfNoCopy(o); owner != nil && slices.Contains([]string{"v1", "apps/v1", "batch/v1"}, owner.APIVersion) {
		return kind != pvc
	}
	return kind == "Endpoints" || kind == "ControllerRevision" || kind == "ReplicaSet" && o.GetLabels()[appsv1.DefaultDeploymentUniqueLabelKey] != ""
}
