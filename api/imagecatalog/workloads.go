package imagecatalog

import (
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
)

// Workloads are the resources whose objects refer to images.
var Workloads = []string{
	"pods", "podtemplates", "replicationcontrollers", "replicasets.apps", "deployments.apps",
	"statefulsets.apps", "daemonsets.apps", "jobs.batch", "cronjobs.batch",
}

// ImagesOf returns the images that an object of the [Workloads] refers to, as they are written.
// A pod that has finished refers to none.
func ImagesOf(o api.Object) (images []string) {
	spec, _ := api.PodSpecOf(o)
	if spec == nil {
		return nil
	}
	if p, isPod := o.(*corev1.Pod); isPod && api.Ended(p.Status.Phase) {
		return nil
	}
	for i := range spec.InitContainers {
		images = append(images, spec.InitContainers[i].Image)
	}
	for i := range spec.Containers {
		images = append(images, spec.Containers[i].Image)
	}
	for i := range spec.EphemeralContainers {
		images = append(images, spec.EphemeralContainers[i].Image)
	}
	for i := range spec.Volumes {
		if v := spec.Volumes[i].Image; v != nil {
			images = append(images, v.Reference)
		}
	}
	return append(images, dockercompat.PinnedImages(podAnnotations(o))...)
}

// podAnnotations covers the kinds that "troupe compose" creates.
func podAnnotations(o api.Object) map[string]string {
	switch o := o.(type) {
	case *corev1.Pod:
		return o.Annotations
	case *appsv1.Deployment:
		return o.Spec.Template.Annotations
	case *batchv1.Job:
		return o.Spec.Template.Annotations
	}
	return nil
}
