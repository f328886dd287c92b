package compose

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestTheMountTableShowsImageVolumes(t *testing.T) {
	const table = `700 600 0:50 / / rw - overlay overlay rw
701 700 8:1 /var/lib/troupe/pods/uid/kept-volumes/db@sha256:1/0 /data rw - ext4 /dev/sda1 rw
702 700 8:2 /pods/uid/kept-volumes/db@sha256:1/1 /my\040files rw - xfs /dev/sda2 rw
703 700 8:1 /srv/kept-volumes/db /bind rw - ext4 /dev/sda1 rw
704 700 7:0 /data /listed rw - ext4 /dev/loop0 rw
truncated`
	if got, want := mountedImageVolumes(table, "uid"), []string{"/data", "/my files"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRecordedVolumesApplyToTheirImageWhileUnlisted(t *testing.T) {
	workload := &object{}
	setAnnotation(workload, imageVolumesAnnotation, `{"db:1": ["/data", "/logs"]}`)
	for _, c := range []struct {
		name      string
		container corev1.Container
		want      []string
	}{
		{"the same image", corev1.Container{Image: "db:1"}, []string{"/data", "/logs"}},
		{"another image", corev1.Container{Image: "db:2"}, nil},
		{"a listed path", corev1.Container{Image: "db:1", VolumeMounts: []corev1.VolumeMount{{MountPath: "/data/"}}}, []string{"/logs"}},
	} {
		if got := recordedImageVolumes(workload, c.container); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
