//go:build integration

package volume

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// The container runtime mounts images, so the mounts name the image instead of a host path.
func TestImageVolumeIsLeftToTheRuntime(t *testing.T) {
	v, _ := newVolumes(t)
	p := newPod([]corev1.Volume{{Name: "tools", VolumeSource: corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: "tools:1"}}}},
		corev1.VolumeMount{Name: "tools", MountPath: "/all"},
		corev1.VolumeMount{Name: "tools", MountPath: "/part", SubPathExpr: "$(DIR)/x"})
	p.Spec.Containers[0].Env = []corev1.EnvVar{{Name: "DIR", Value: "opt"}}
	// setup (volume_test.go) prepares the volumes, and returns the mounts of the pod's only container.
	got := setup(t, v, p)
	want := []container.Mount{
		{Image: "tools:1", ContainerPath: "/all", ReadOnly: true},
		{Image: "tools:1", SubPath: "opt/x", ContainerPath: "/part", ReadOnly: true},
	}
	if len(got) != 2 || got[0] != want[0] || got[1] != want[1] {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
