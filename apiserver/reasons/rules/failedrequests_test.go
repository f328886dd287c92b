package rules

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// A mount is reported as hiding the image's files only if the log names its path and the volume is a ConfigMap or
// Secret. Any other volume, such as shared, can get its files from elsewhere.
func TestAMountIsBlamedOnlyWithEvidence(t *testing.T) {
	p := &corev1.Pod{Spec: corev1.PodSpec{Volumes: []corev1.Volume{
		{Name: "shared"}, {Name: "config", VolumeSource: corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{}}},
	}}}
	for mount, want := range map[*corev1.VolumeMount]bool{
		{Name: "config", MountPath: "/var/www"}: true,
		{Name: "config", MountPath: "/www"}:     false,
		{Name: "shared", MountPath: "/var/www"}: false,
	} {
		c := &corev1.Container{VolumeMounts: []corev1.VolumeMount{*mount}}
		if got := hidingMount(p, c, []string{`directory index of "/var/www/" is forbidden`}); (got != "") != want {
			t.Errorf("%s at %s: got %q, want a text: %t", mount.Name, mount.MountPath, got, want)
		}
	}
}
