package apiserver

import (
	corev1 "k8s.io/api/core/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
)

// stopsPod reports whether req, whose object is o, adds [dockercompat.StoppedAnnotation] to a pod.
func stopsPod(req kadmission.Attributes, o api.Object) bool {
	_, isPod := o.(*corev1.Pod)
	stored, _ := req.GetOldObject().(*core.Pod)
	wasStopped := stored != nil && dockercompat.StopRequested(stored.Annotations)
	return isPod && !wasStopped && dockercompat.StopRequested(o.GetAnnotations())
}
