package controltest_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
)

// The garbage collector runs with the leader's other controllers in virtual time, and each write returns after they
// have reacted. w.Fail restarts it. w.Reasons lists an object's Events as "REASON×COUNT".

// owned returns a ConfigMap with ownerReferences to the given ConfigMaps.
func owned(name string, owners ...api.Object) *corev1.ConfigMap {
	c := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}}
	for _, o := range owners {
		c.OwnerReferences = append(c.OwnerReferences, metav1.OwnerReference{APIVersion: "v1", Kind: "ConfigMap", Name: o.GetName(), UID: o.GetUID()})
	}
	return c
}

// blocking sets blockOwnerDeletion on all of object's ownerReferences.
func blocking(object *corev1.ConfigMap) *corev1.ConfigMap {
	for i := range object.OwnerReferences {
		object.OwnerReferences[i].BlockOwnerDeletion = ptr.To(true)
	}
	return object
}

// deleteInForeground deletes an object with foreground propagation.
func deleteInForeground(w *controltest.World, key api.Key) {
	controltest.Update(w, key, func(c *corev1.ConfigMap) { c.Finalizers = append(c.Finalizers, metav1.FinalizerDeleteDependents) })
	w.Delete(key)
}

func remainingConfigMaps(w *controltest.World) []string { return w.Names("configmaps", "default") }

func TestDependentsAreDeletedWithTheirLastOwner(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		a, b := w.Create(owned("a")), w.Create(owned("b"))
		w.Create(owned("grandchild", w.Create(owned("child", a))))
		w.Create(owned("shared", a, b))
		w.Delete(configMapKey("a"))
		if got, want := remainingConfigMaps(w), []string{"b", "shared"}; !slices.Equal(got, want) {
			t.Errorf("remaining ConfigMaps: %v, want %v", got, want)
		}
		if refs := w.Get(configMapKey("shared")).GetOwnerReferences(); len(refs) != 1 || refs[0].Name != "b" {
			t.Errorf("the gone owner is still named: %v", refs)
		}
		w.Delete(configMapKey("b"))
		if got := remainingConfigMaps(w); len(got) != 0 {
			t.Errorf("remaining ConfigMaps: %v, want none", got)
		}
	})
}

func TestNonexistentOwnerCountsAsDeleted(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		ghost := owned("ghost")
		ghost.UID = "never"
		w.Create(owned("a", ghost))
		if got := remainingConfigMaps(w); len(got) != 0 {
			t.Errorf("remaining ConfigMaps: %v, want none", got)
		}
		foreign := owned("foreign")
		foreign.OwnerReferences = []metav1.OwnerReference{{APIVersion: "example.com/v1", Kind: "Thing", Name: "x", UID: "y"}}
		w.Create(foreign)
		if got := remainingConfigMaps(w); len(got) != 1 {
			t.Error("an object whose owner is of an unknown kind was deleted")
		}
	})
}

func TestForegroundWaitsForTheDependents(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		child := blocking(owned("child", w.Create(owned("root"))))
		child.Finalizers = []string{"example.com/hold"}
		w.Create(child)
		deleteInForeground(w, configMapKey("root"))
		w.Advance(time.Minute)
		if got, want := remainingConfigMaps(w), []string{"child", "root"}; !slices.Equal(got, want) {
			t.Fatalf("remaining ConfigMaps: %v, want %v", got, want)
		}
		controltest.Update(w, configMapKey("child"), func(c *corev1.ConfigMap) { c.Finalizers = nil })
		w.Advance(time.Minute)
		if got := remainingConfigMaps(w); len(got) != 0 {
			t.Errorf("remaining ConfigMaps: %v, want none", got)
		}
	})
}

func TestForegroundWaitsOnlyForBlockingDependents(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		child := owned("child", w.Create(owned("root")))
		child.Finalizers = []string{"example.com/hold"}
		w.Create(child)
		deleteInForeground(w, configMapKey("root"))
		w.Advance(time.Minute)
		if got, want := remainingConfigMaps(w), []string{"child"}; !slices.Equal(got, want) {
			t.Fatalf("remaining ConfigMaps: %v, want %v", got, want)
		}
		if w.Get(configMapKey("child")).GetDeletionTimestamp() == nil {
			t.Error("the child is not being deleted")
		}
	})
}

func TestForegroundGoesDownTheChain(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		child := w.Create(blocking(owned("child", w.Create(owned("root")))))
		grandchild := blocking(owned("grandchild", child))
		grandchild.Finalizers = []string{"example.com/hold"}
		w.Create(grandchild)
		deleteInForeground(w, configMapKey("root"))
		w.Advance(time.Minute)
		if got, want := remainingConfigMaps(w), []string{"child", "grandchild", "root"}; !slices.Equal(got, want) {
			t.Fatalf("remaining ConfigMaps: %v, want %v", got, want)
		}
		controltest.Update(w, configMapKey("grandchild"), func(c *corev1.ConfigMap) { c.Finalizers = nil })
		w.Advance(time.Minute)
		if got := remainingConfigMaps(w); len(got) != 0 {
			t.Errorf("remaining ConfigMaps: %v, want none", got)
		}
	})
}

func TestForegroundIgnoresReleasedDependents(t *testing.T) {
	for name, release := range map[string]func(*corev1.ConfigMap){
		"it names no owner any more":  func(c *corev1.ConfigMap) { c.OwnerReferences = nil },
		"it blocks the owner no more": func(c *corev1.ConfigMap) { c.OwnerReferences[0].BlockOwnerDeletion = nil },
	} {
		controltest.Run(t, func(w *controltest.World) {
			child := blocking(owned("child", w.Create(owned("root"))))
			child.Finalizers = []string{"example.com/hold"}
			w.Create(child)
			deleteInForeground(w, configMapKey("root"))
			controltest.Update(w, configMapKey("child"), release)
			w.Advance(time.Minute)
			if got, want := remainingConfigMaps(w), []string{"child"}; !slices.Equal(got, want) {
				t.Errorf("%s: left: %v, want %v", name, got, want)
			}
		})
	}
}

func TestOwnershipCycles(t *testing.T) {
	circle := func(w *controltest.World) {
		a := w.Create(owned("a"))
		c := w.Create(blocking(owned("c", w.Create(blocking(owned("b", a))))))
		controltest.Update(w, configMapKey("a"), func(m *corev1.ConfigMap) { m.OwnerReferences = blocking(owned("a", c)).OwnerReferences })
		w.Advance(time.Minute)
		if got := remainingConfigMaps(w); len(got) != 3 {
			w.T.Errorf("ConfigMaps in the cycle: %v, want 3", got)
		}
	}
	controltest.Run(t, func(w *controltest.World) {
		circle(w)
		w.Delete(configMapKey("b"))
		w.Advance(time.Minute)
		if got := remainingConfigMaps(w); len(got) != 0 {
			t.Errorf("deleted in the background, left: %v, want none", got)
		}
	})
	controltest.Run(t, func(w *controltest.World) {
		circle(w)
		deleteInForeground(w, configMapKey("b"))
		w.Advance(time.Minute)
		if got := remainingConfigMaps(w); len(got) != 0 {
			t.Errorf("deleted in the foreground, left: %v, want none", got)
		}
	})
	controltest.Run(t, func(w *controltest.World) {
		self := w.Create(owned("self"))
		controltest.Update(w, configMapKey("self"), func(m *corev1.ConfigMap) { m.OwnerReferences = blocking(owned("self", self)).OwnerReferences })
		deleteInForeground(w, configMapKey("self"))
		w.Advance(time.Minute)
		if got := remainingConfigMaps(w); len(got) != 0 {
			t.Errorf("an object that owns itself remains: %v, want none", got)
		}
	})
}

func TestCrossNamespaceOwnerIsInvalid(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "other"}})
		owner := owned("owner")
		owner.Namespace = "other"
		made := w.Create(owner)
		child := w.Create(owned("child", made))
		w.Create(owned("kept", made, w.Create(owned("near"))))
		if got, want := remainingConfigMaps(w), []string{"kept", "near"}; !slices.Equal(got, want) {
			t.Errorf("remaining ConfigMaps: %v, want %v", got, want)
		}
		if got := w.Reasons("default", "child"); !slices.Equal(got, []string{"OwnerRefInvalidNamespace×1"}) {
			t.Errorf("unexpected events: %v", got)
		}
		want := fmt.Sprintf(`ownerRef [v1/ConfigMap, namespace: default, name: owner, uid: %s] does not exist in namespace "default"`, made.GetUID())
		for _, e := range controltest.List[*corev1.Event](w, "events", "default") {
			if e.InvolvedObject.UID == child.GetUID() && (e.Message != want || e.Type != corev1.EventTypeWarning || e.Source.Component != "garbage-collector-controller") {
				t.Errorf("unexpected %s event from %s: %s", e.Type, e.Source.Component, e.Message)
			}
		}
		if refs := w.Get(configMapKey("kept")).GetOwnerReferences(); len(refs) != 1 || refs[0].Name != "near" {
			t.Errorf("got ownerReferences %v, want only near", refs)
		}
	})
}

func TestOrphansStay(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		root := owned("root")
		root.Finalizers = []string{metav1.FinalizerOrphanDependents}
		w.Create(owned("child", w.Create(root)))
		w.Delete(configMapKey("root"))
		w.Advance(time.Minute)
		if got, want := remainingConfigMaps(w), []string{"child"}; !slices.Equal(got, want) {
			t.Fatalf("remaining ConfigMaps: %v, want %v", got, want)
		}
		if refs := w.Get(configMapKey("child")).GetOwnerReferences(); len(refs) != 0 {
			t.Errorf("the orphan names %v, want none", refs)
		}
	})
}

func TestEventsAreKeptForAnHour(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		event := func(name string) *corev1.Event {
			return &corev1.Event{
				ObjectMeta:     metav1.ObjectMeta{Namespace: "default", Name: name},
				InvolvedObject: corev1.ObjectReference{Namespace: "default", Kind: "Pod", Name: "p"},
				Reason:         "Test", Type: "Normal", Count: 1, LastTimestamp: metav1.NewTime(time.Now()),
			}
		}
		w.Create(event("old"))
		w.Create(event("repeated"))
		w.Advance(50 * time.Minute)
		controltest.Update(w, api.Key{Resource: "events", Namespace: "default", Name: "repeated"}, func(e *corev1.Event) { e.Count, e.LastTimestamp = 2, metav1.NewTime(time.Now()) })
		w.Create(event("young"))
		w.Fail("control/controllers/garbage") // existing Events must still expire after a restart
		w.Advance(11 * time.Minute)
		if got, want := w.Names("events", "default"), []string{"repeated", "young"}; !slices.Equal(got, want) {
			t.Errorf("after an hour: %v, want %v", got, want)
		}
		w.Advance(2 * time.Hour)
		if got := w.Names("events", "default"); len(got) != 0 {
			t.Errorf("in the end: %v, want none", got)
		}
	})
}

func TestARestartedCollectorFindsWhatItMissed(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		a := w.Create(owned("a"))
		w.Create(owned("child", a))
		w.Fail("control/controllers/garbage")
		w.Delete(configMapKey("a"))
		w.Advance(time.Second)
		if got := remainingConfigMaps(w); len(got) != 0 {
			t.Errorf("remaining ConfigMaps: %v, want none", got)
		}
	})
}

func TestClusterScopedObjectIgnoresNamespacedOwner(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n", OwnerReferences: []metav1.OwnerReference{
			{APIVersion: "v1", Kind: "ConfigMap", Name: "a", UID: w.Create(owned("a")).GetUID()},
		}}})
		w.Advance(time.Minute)
		n := api.Key{Resource: "nodes", Name: "n"}
		for range 3 {
			controltest.Update(w, n, func(n *corev1.Node) { n.Labels = map[string]string{"at": time.Now().String()} })
		}
		if w.Get(n) == nil {
			t.Error("the node was deleted")
		}
		if got := w.Reasons("default", "n"); !slices.Contains(got, "OwnerRefInvalidNamespace×1") {
			t.Errorf("unexpected events: %v", got)
		}
	})
}
