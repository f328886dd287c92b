package controltest_test

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/control/namespaces"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

func TestEveryClusterHasItsNamespaces(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		want := []string{"default", "kube-node-lease", "kube-public", "kube-system"}
		if got := w.Names("namespaces", ""); !slices.Equal(got, want) {
			t.Errorf("namespaces: %v", got)
		}
	})
}

func TestNamespaceDeletionDeletesItsContents(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "x"}})
		n := int32(3)
		w.Create(&corev1.ReplicationController{ObjectMeta: metav1.ObjectMeta{Namespace: "x", Name: "web"}, Spec: corev1.ReplicationControllerSpec{
			Replicas: &n, Template: &corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"a": "b"}},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "nginx"}}},
			},
		}})
		w.Create(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "x", Name: "held", Finalizers: []string{"example.com/hold"}}})
		w.Delete(namespaceKey("x"))
		w.Advance(time.Minute)
		ns := w.Get(namespaceKey("x")).(*corev1.Namespace)
		if ns.Status.Phase != corev1.NamespaceTerminating {
			t.Errorf("phase %s", ns.Status.Phase)
		}
		conditions := map[corev1.NamespaceConditionType]string{}
		for _, c := range ns.Status.Conditions {
			conditions[c.Type] = fmt.Sprintf("%s %s: %s", c.Status, c.Reason, c.Message)
		}
		if d := cmp.Diff(map[corev1.NamespaceConditionType]string{
			"NamespaceDeletionDiscoveryFailure":           "False ResourcesDiscovered: All resources successfully discovered",
			"NamespaceDeletionGroupVersionParsingFailure": "False ParsedGroupVersions: All legacy kube types successfully parsed",
			"NamespaceDeletionContentFailure":             "False ContentDeleted: All content successfully deleted, may be waiting on finalization",
			"NamespaceContentRemaining":                   "True SomeResourcesRemain: Some resources are remaining: configmaps. has 1 resource instances",
			"NamespaceFinalizersRemaining":                "True SomeFinalizersRemain: Some content in the namespace has finalizers remaining: example.com/hold in 1 resource instances",
		}, conditions); d != "" {
			t.Errorf("conditions differ: %s", d)
		}
		if pods := w.Names("pods", "x"); len(pods) != 0 {
			t.Errorf("pods left: %v, want none", pods)
		}
		late := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "x", Name: "late"}}
		if answer := w.Commit(command.Change{Op: command.Create, Key: api.KeyOf(late), Object: late}); !apierrors.IsForbidden(answer.Results[0].Err) {
			t.Errorf("a create in a terminating namespace: %v", answer.Results[0].Err)
		}
		controltest.Update(w, api.Key{Resource: "configmaps", Namespace: "x", Name: "held"}, func(c *corev1.ConfigMap) { c.Finalizers = nil })
		w.Advance(time.Minute)
		if w.Get(namespaceKey("x")) != nil {
			t.Error("the namespace stayed")
		}
		w.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "x"}})
		w.Advance(time.Minute)
		if ns := w.Get(namespaceKey("x")); ns == nil || ns.GetDeletionTimestamp() != nil {
			t.Error("the re-created namespace was deleted")
		}
	})
}

func TestNamespaceDeletionDeletesPodsFirst(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
		w.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "x"}})
		labels := map[string]string{"a": "b"}
		w.Create(&corev1.ReplicationController{ObjectMeta: metav1.ObjectMeta{Namespace: "x", Name: "web"}, Spec: corev1.ReplicationControllerSpec{
			Template: &corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels, Finalizers: []string{"example.com/last"}},
				Spec:       corev1.PodSpec{NodeName: "n", Containers: []corev1.Container{{Name: "c", Image: "nginx"}}},
			},
		}})
		w.Create(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "x", Name: "settings", Finalizers: []string{"example.com/hold"}}})
		w.Create(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "x", Name: "web"}, Spec: corev1.ServiceSpec{Selector: labels, Ports: []corev1.ServicePort{{Port: 80}}}})
		w.Delete(namespaceKey("x"))
		w.Advance(time.Minute)
		names := w.Names("pods", "x")
		if len(names) != 1 {
			t.Fatalf("pods %v, want 1", names)
		}
		pod := api.Key{Resource: "pods", Namespace: "x", Name: names[0]}
		if w.Get(pod).GetDeletionTimestamp() == nil {
			t.Error("the pod is not terminating")
		}
		for _, k := range []api.Key{{Resource: "configmaps", Name: "settings"}, {Resource: "services", Name: "web"}, {Resource: "replicationcontrollers", Name: "web"}} {
			k.Namespace = "x"
			if o := w.Get(k); o == nil || o.GetDeletionTimestamp() != nil {
				t.Errorf("%s was taken from a pod that still runs", k)
			}
		}
		if rc := w.Get(api.Key{Resource: "replicationcontrollers", Namespace: "x", Name: "web"}).(*corev1.ReplicationController); len(rc.Status.Conditions) > 0 {
			t.Errorf("the controller tried to replace it: %+v, want none", rc.Status.Conditions)
		}
		expectRemaining := func(resource, finalizer string) {
			t.Helper()
			for _, c := range w.Get(namespaceKey("x")).(*corev1.Namespace).Status.Conditions {
				want := ""
				switch c.Type {
				case corev1.NamespaceContentRemaining:
					want = "Some resources are remaining: " + resource + ". has 1 resource instances"
				case corev1.NamespaceFinalizersRemaining:
					want = "Some content in the namespace has finalizers remaining: " + finalizer + " in 1 resource instances"
				}
				if want != "" && c.Message != want {
					t.Errorf("%s: %s; want %s", c.Type, c.Message, want)
				}
			}
		}
		expectRemaining("pods", "example.com/last")
		controltest.Update(w, pod, func(p *corev1.Pod) { p.Finalizers = nil })
		w.Must(command.Change{Op: command.Delete, Key: pod}) // as its node would
		w.Advance(time.Second)
		expectRemaining("configmaps", "example.com/hold")
		controltest.Update(w, api.Key{Resource: "configmaps", Namespace: "x", Name: "settings"}, func(c *corev1.ConfigMap) { c.Finalizers = nil })
		w.Advance(time.Second)
		if w.Get(namespaceKey("x")) != nil {
			t.Error("the namespace stayed")
		}
	})
}

// The test sends creations directly to the registry, the actor that orders all writes, without waiting for them. Each
// must be rejected, or be deleted with the namespace. Every second ConfigMap has a finalizer, and the controller
// deletes 500 objects per batch.
func TestNamespaceDeletionWithConcurrentWrites(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "x"}})
		created := 0
		write := func(n int) (futures []*actor.Future) {
			for range n {
				created++
				c := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "x", Name: fmt.Sprint("m-", created), Finalizers: []string{"example.com/hold"}}}
				if created%2 == 0 {
					c.Finalizers = nil
				}
				futures = append(futures, w.System.Root.RequestFuture(w.System.NewLocalPID(actors.RegistryPath),
					&command.Commit{ID: c.Name, Author: command.Author{Actor: "writer"}, Changes: []command.Change{{Op: command.Create, Key: api.KeyOf(c), Object: c}}}, time.Minute))
			}
			return futures
		}
		futures := write(800) // more than one deletion batch
		w.Advance(time.Second)
		updated, _ := api.BeginDelete(w.Get(namespaceKey("x")), nil, time.Now())
		futures = append(futures, write(100)...) // in flight during the deletion
		deleted := w.System.Root.RequestFuture(w.System.NewLocalPID(actors.RegistryPath),
			&command.Commit{ID: "delete", Author: command.Author{Actor: "test"}, Changes: []command.Change{{Op: command.Update, Key: namespaceKey("x"), Object: updated}}}, time.Minute)
		for range 20 {
			futures = append(futures, write(10)...)
			w.Advance(time.Millisecond)
		}
		if answer, err := deleted.Result(); err != nil || answer.(*command.Committed).Results[0].Err != nil {
			t.Fatalf("delete: %v %v", answer, err)
		}
		written, refused := 0, 0
		for _, f := range futures {
			answer, err := f.Result()
			if err != nil {
				t.Fatal(err)
			}
			switch err := answer.(*command.Committed).Results[0].Err; {
			case err == nil:
				written++
			case apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
				refused++
			default:
				t.Errorf("a writer meanwhile: %v", err)
			}
		}
		if written < 800 || refused == 0 {
			t.Errorf("%d were written, %d refused", written, refused)
		}
		w.Advance(time.Minute)
		held := w.Names("configmaps", "x")
		if len(held) == 0 || len(held) > (written+1)/2 {
			t.Errorf("%d of %d written are held by their finalizer", len(held), written)
		}
		message := ""
		for _, c := range w.Get(namespaceKey("x")).(*corev1.Namespace).Status.Conditions {
			if c.Type == corev1.NamespaceFinalizersRemaining {
				message = c.Message
			}
		}
		if want := fmt.Sprintf("Some content in the namespace has finalizers remaining: example.com/hold in %d resource instances", len(held)); message != want {
			t.Errorf("got the message %q, want %q", message, want)
		}
		var release []command.Change
		for _, name := range held {
			k := api.Key{Resource: "configmaps", Namespace: "x", Name: name}
			c := w.Get(k).DeepCopyObject().(*corev1.ConfigMap)
			c.Finalizers = nil
			release = append(release, command.Change{Op: command.Update, Key: k, Object: c})
		}
		w.Commit(release...)
		w.Advance(time.Minute)
		if w.Get(namespaceKey("x")) != nil {
			t.Error("the namespace stayed")
		}
		for _, k := range api.Kinds() {
			if left := w.Names(k.GroupResource().String(), "x"); k.Namespaced && len(left) > 0 {
				t.Errorf("%s left: %v", k.Resource, left)
			}
		}
	})
}

// Allocations measure a reconcile's work, which must not grow with the namespace's size.
func TestNamespaceReconcileCostIsIndependentOfSize(t *testing.T) {
	cost := map[int]uint64{}
	for _, n := range []int{50, 5000} {
		controltest.Run(t, func(w *controltest.World) {
			w.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "x"}})
			for created := 0; created < n; {
				var batch []command.Change
				for ; created < n && len(batch) < 500; created++ {
					c := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "x", Name: fmt.Sprint("m-", created), Finalizers: []string{"example.com/hold"}}}
					batch = append(batch, command.Change{Op: command.Create, Key: api.KeyOf(c), Object: c})
				}
				w.Commit(batch...)
			}
			w.Delete(namespaceKey("x"))
			w.Advance(time.Minute)
			decider := namespaces.New(w.Journal.Hub(), namespaceKey("x"))(nil)
			if d := decider.Decide(time.Now()); len(d.Changes) > 0 {
				t.Fatalf("want no changes, got %+v", d.Changes)
			}
			controltest.Update(w, api.Key{Resource: "configmaps", Namespace: "x", Name: "m-0"}, func(c *corev1.ConfigMap) { c.Finalizers = nil })
			w.Advance(time.Minute)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			d := decider.Decide(time.Now())
			runtime.ReadMemStats(&after)
			if len(d.Changes) > 0 {
				t.Errorf("got the changes %+v after the controller has finished, want none", d.Changes)
			}
			cost[n] = after.TotalAlloc - before.TotalAlloc
			if got, want := len(w.Names("configmaps", "x")), n-1; got != want {
				t.Errorf("%d are left, want %d", got, want)
			}
		})
	}
	if cost[5000] > 2*cost[50] {
		t.Errorf("bytes allocated per reconcile grow with the object count: %v", cost)
	}
}

func TestANamespaceIsEmptiedHoweverItIsDeleted(t *testing.T) {
	for _, finalizer := range []string{metav1.FinalizerDeleteDependents, metav1.FinalizerOrphanDependents} {
		controltest.Run(t, func(w *controltest.World) {
			w.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "x", Finalizers: []string{finalizer}}})
			w.Create(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "x", Name: "a", Finalizers: []string{"example.com/hold"}}})
			w.Delete(namespaceKey("x"))
			w.Advance(time.Minute)
			if w.Get(namespaceKey("x")) == nil {
				t.Fatalf("%s: the namespace was deleted before its content", finalizer)
			}
			controltest.Update(w, api.Key{Resource: "configmaps", Namespace: "x", Name: "a"}, func(c *corev1.ConfigMap) { c.Finalizers = nil })
			w.Advance(time.Minute)
			if w.Get(namespaceKey("x")) != nil || len(w.Names("configmaps", "x")) != 0 {
				t.Errorf("%s: the namespace or its content stayed", finalizer)
			}
		})
	}
}
