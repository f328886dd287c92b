package wakeprobe

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Connections to a workload that is scaled to zero are held until a pod is ready, so its pods get a readiness probe.
// The Service selects every pod here, but only web and db have opted in.
func TestOnlyAnnotatedWorkloadsGetTheWakeProbe(t *testing.T) {
	labels, optIn := map[string]string{"app": "web"}, map[string]string{sleep.AfterAnnotation: "1m"}
	apps := func(kind string) metav1.TypeMeta { return metav1.TypeMeta{APIVersion: "apps/v1", Kind: kind} }
	named := func(name string, annotations map[string]string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name), Labels: labels, Annotations: annotations}
	}
	owned := func(name, kind, owner string) metav1.ObjectMeta {
		meta := named(name, nil)
		meta.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: kind, Name: owner, UID: types.UID(owner), Controller: new(true)}}
		return meta
	}
	// The objects form one entry of the journal (the datastore), from which the cluster state, hub, is built. The
	// Namespace's annotation enables scaling to zero for the cluster.
	entry := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for _, o := range []api.Object{
		&corev1.Namespace{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"},
			ObjectMeta: metav1.ObjectMeta{Name: features.Holder.Name, Annotations: map[string]string{features.Annotation: string(features.ScaleToZero)}},
		},
		&corev1.Service{
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Service"}, ObjectMeta: named("web", map[string]string{sleep.ServiceAnnotation: "Sleeping 1m0s"}),
			Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.20", Selector: labels, Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromInt32(8080)}}},
		},
		&appsv1.Deployment{TypeMeta: apps("Deployment"), ObjectMeta: named("web", optIn)},
		&appsv1.ReplicaSet{TypeMeta: apps("ReplicaSet"), ObjectMeta: owned("web-1", "Deployment", "web")},
		&appsv1.Deployment{TypeMeta: apps("Deployment"), ObjectMeta: named("worker", nil)},
		&appsv1.ReplicaSet{TypeMeta: apps("ReplicaSet"), ObjectMeta: owned("worker-1", "Deployment", "worker")},
		&appsv1.StatefulSet{TypeMeta: apps("StatefulSet"), ObjectMeta: named("db", optIn)},
		&appsv1.StatefulSet{TypeMeta: apps("StatefulSet"), ObjectMeta: named("queue", nil)},
	} {
		value, err := api.Encode(o)
		if err != nil {
			t.Fatal(err)
		}
		entry.Changes = append(entry.Changes, journal.Change{Key: api.KeyOf(o), Value: value})
	}
	hub, err := journal.NewState(api.Decode).Apply(1, entry)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		kind, owner string
		want        bool
	}{
		{"ReplicaSet", "web-1", true},
		{"StatefulSet", "db", true},
		{"ReplicaSet", "worker-1", false},
		{"ReplicaSet", "missing", false},
		{"StatefulSet", "queue", false},
		{"DaemonSet", "web", false},
	} {
		pod := &core.Pod{ObjectMeta: owned("pod", c.kind, c.owner), Spec: core.PodSpec{Containers: []core.Container{{Name: "c"}}}}
		Add(hub, pod.Namespace, pod)
		if got := pod.Spec.Containers[0].ReadinessProbe != nil; got != c.want {
			t.Errorf("a pod of %s %s has a probe: %t, want %t", c.kind, c.owner, got, c.want)
		}
	}
}
