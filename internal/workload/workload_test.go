package workload_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/workload"
)

func TestTheJobsOfACronJobAreOneWorkload(t *testing.T) {
	ownedBy := func(kind, name string) *corev1.Pod {
		return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{OwnerReferences: []metav1.OwnerReference{{Kind: kind, Name: name, Controller: new(true)}}}}
	}
	for _, c := range []struct {
		kind, a, b string
		same       bool
	}{
		{"Job", "report-29984070", "report-29984071", true},
		{"Job", "report-29984070", "report-eu-29984070", false},
		{"Job", "shard-1", "shard-2", false},
		{"StatefulSet", "db-29984070", "db-29984071", false},
	} {
		if got := workload.Same(ownedBy(c.kind, c.a), ownedBy(c.kind, c.b)); got != c.same {
			t.Errorf("%s %s and %s are the same workload: %t, want %t", c.kind, c.a, c.b, got, c.same)
		}
	}
}

func TestAPodsOwnSubpathIsNotShared(t *testing.T) {
	fromField := func(name, path string) corev1.EnvVar {
		return corev1.EnvVar{Name: name, ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: path}}}
	}
	env := []corev1.EnvVar{fromField("POD", "metadata.name"), fromField("UID", "metadata.uid"), fromField("NODE", "spec.nodeName"), {Name: "APP", Value: "shop"}}
	v := corev1.Volume{Name: "logs", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/var/log/shop"}}}
	for expr, shared := range map[string]bool{"": true, "$(APP)": true, "$(NODE)": true, "POD": true, "$(POD)": false, "$(APP)/$(UID)": false} {
		c := corev1.Container{Env: env, VolumeMounts: []corev1.VolumeMount{{Name: v.Name, SubPathExpr: expr}}}
		p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{c}, Volumes: []corev1.Volume{v}}}
		if got := workload.CanWrite(p, v); got != shared {
			t.Errorf("the subpath %q is shared: %t, want %t", expr, got, shared)
		}
	}
}
