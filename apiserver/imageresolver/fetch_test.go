package imageresolver

import (
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

func TestAMovingPodNeedsItsContainersAndMountedImages(t *testing.T) {
	imageVolume := func(name string) corev1.Volume {
		return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: name, PullPolicy: corev1.PullNever}}}
	}
	got := imagesOf(&corev1.Pod{Spec: corev1.PodSpec{
		InitContainers:      []corev1.Container{{Image: "migrate", ImagePullPolicy: corev1.PullAlways}},
		Containers:          []corev1.Container{{Image: "db", ImagePullPolicy: corev1.PullIfNotPresent, VolumeMounts: []corev1.VolumeMount{{Name: "plugins"}}}},
		EphemeralContainers: []corev1.EphemeralContainer{{EphemeralContainerCommon: corev1.EphemeralContainerCommon{Image: "debugger"}}},
		Volumes:             []corev1.Volume{imageVolume("plugins"), imageVolume("unused")},
	}}, "amd64")
	want := []pod.ProvideImage{{Name: "migrate", Policy: corev1.PullAlways}, {Name: "db", Policy: corev1.PullIfNotPresent}, {Name: "plugins", Policy: corev1.PullNever}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the images are %v, want %v", got, want)
	}
}
