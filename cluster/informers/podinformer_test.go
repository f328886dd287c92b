package informers_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kubernetes/pkg/controller"
	"k8s.io/kubernetes/pkg/controller/volume/common"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/informers"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// The pod informer has no cache of its own. It reads encoded pods from the hub, the server's replica of the cluster
// state, and must behave like client-go's informer for Kubernetes' controllers.

// podHub is a hub that a test writes pods to. It counts how often one is decoded.
type podHub struct {
	*journal.Hub
	t       *testing.T
	decodes atomic.Int64
}

func newPodHub(t *testing.T) *podHub {
	h := &podHub{t: t}
	h.Hub = journal.NewHub(journal.NewState(func(key api.Key, value []byte, seq uint64) (api.Object, error) {
		h.decodes.Add(1)
		return api.Decode(key, value, seq)
	}))
	return h
}

func (h *podHub) put(p api.Object) journal.Change {
	value, err := api.Encode(p)
	if err != nil {
		h.t.Fatal(err)
	}
	return journal.Change{Key: api.KeyOf(p), Value: value, Index: api.Indexes(p)}
}

// apply commits the changes. Each gets the next resource version, starting at 1, and one without a value is a deletion.
func (h *podHub) apply(changes ...journal.Change) {
	next, err := h.Snapshot().Amended(changes)
	if err != nil {
		h.t.Fatal(err)
	}
	h.Publish(next)
}

// start runs a pod informer with these handlers until the test ends.
func (h *podHub) start(handlers ...cache.ResourceEventHandler) cache.SharedIndexInformer {
	factory := informers.New(h.Hub)
	informer := factory.Core().V1().Pods().Informer()
	for _, handler := range handlers {
		if _, err := informer.AddEventHandler(handler); err != nil {
			h.t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	h.t.Cleanup(func() { cancel(); factory.Shutdown() })
	factory.StartWithContext(ctx)
	<-informer.HasSyncedChecker().Done()
	return informer
}

func namedPod(name string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: name}}
}

func randomPod(r *rand.Rand) *corev1.Pod {
	pick := func(of ...string) string { return of[r.IntN(len(of))] }
	p := namedPod(fmt.Sprint("p", r.IntN(20)))
	p.Namespace, p.Spec.NodeName = pick("a", "b"), pick("", "n1", "n10")
	for n := range r.IntN(3) {
		p.OwnerReferences = append(p.OwnerReferences, metav1.OwnerReference{
			Kind: pick("Job", "StatefulSet"), Name: pick("x", "y"), UID: types.UID(pick("1", "10")), Controller: new(n == 0 && r.IntN(4) > 0),
		})
	}
	for range r.IntN(3) {
		v := corev1.Volume{Name: "v"}
		if r.IntN(2) == 0 {
			v.Ephemeral = &corev1.EphemeralVolumeSource{}
		} else {
			v.PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: pick("data", "p1-v")}
		}
		p.Spec.Volumes = append(p.Spec.Volumes, v)
	}
	return p
}

func versions(objects []any) map[string]string {
	all := map[string]string{}
	for _, o := range objects {
		p := o.(*corev1.Pod)
		all[p.Namespace+"/"+p.Name] = p.ResourceVersion
	}
	return all
}

// The events must build the same cache, and lookups must find the same pods in it, as client-go's indexer does.
func TestThePodInformerAgreesWithClientGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, r := newPodHub(t), rand.New(rand.NewPCG(1, 2))
		reference := cache.NewSharedIndexInformer(nil, &corev1.Pod{}, 0, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
		theirs := reference.GetIndexer()
		h.apply(h.put(randomPod(r)), h.put(randomPod(r)))
		informer := h.start(cache.ResourceEventHandlerFuncs{
			AddFunc: func(o any) {
				if _, exists, _ := theirs.Get(o); exists {
					t.Errorf("added twice: %v", versions([]any{o}))
				}
				_ = theirs.Add(o)
			},
			UpdateFunc: func(old, o any) {
				if cached, exists, _ := theirs.Get(o); !exists || cached.(*corev1.Pod).ResourceVersion != old.(*corev1.Pod).ResourceVersion {
					t.Errorf("the old pod %v is not the one that was last delivered", versions([]any{old}))
				}
				_ = theirs.Update(o)
			},
			DeleteFunc: func(o any) { _ = theirs.Delete(o) },
		})
		for _, i := range []cache.SharedIndexInformer{reference, informer} {
			for _, err := range []error{controller.AddPodControllerIndexer(i), controller.AddPodNodeNameIndexer(i), common.AddPodPVCIndexerIfNotPresent(i.GetIndexer())} {
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		queries := map[[2]string]bool{} // including values that no pod has any longer
		for round := range 100 {
			var changes []journal.Change
			for range 1 + r.IntN(8) {
				c := h.put(randomPod(r))
				if r.IntN(3) == 0 {
					c = journal.Change{Key: c.Key}
				}
				changes = append(changes, c)
			}
			next, err := h.Snapshot().Amended(changes)
			if err != nil {
				t.Fatal(err)
			}
			if round%5 == 0 {
				next = next.WithoutPast() // forces a relist
			}
			h.Publish(next)
			synctest.Wait()

			if got, want := versions(informer.GetStore().List()), versions(theirs.List()); !maps.Equal(got, want) {
				t.Fatalf("round %d: the store has %v, but the events add up to %v", round, got, want)
			}
			for index := range theirs.GetIndexers() {
				for _, value := range theirs.ListIndexFuncValues(index) {
					queries[[2]string{index, value}] = true
				}
			}
			for q := range queries {
				got, err := informer.GetIndexer().ByIndex(q[0], q[1])
				want, _ := theirs.ByIndex(q[0], q[1])
				if err != nil || !maps.Equal(versions(got), versions(want)) {
					t.Fatalf("round %d: %v finds %v (%v), want %v", round, q, versions(got), err, versions(want))
				}
			}
		}
		if err := informer.AddIndexers(cache.Indexers{"other": cache.MetaNamespaceIndexFunc}); err == nil {
			t.Error("an index that the journal lacks was accepted")
		}
	})
}

func TestPodEventsOfALateAndARemovedHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newPodHub(t)
		h.apply(h.put(namedPod("first")))
		informer := h.start()
		var (
			mu  sync.Mutex
			got []string
		)
		record := func(what string, o any) {
			mu.Lock()
			defer mu.Unlock()
			if tombstone, ok := o.(cache.DeletedFinalStateUnknown); ok {
				what, o = "tombstone "+tombstone.Key, tombstone.Obj
			}
			got = append(got, fmt.Sprint(what, " ", o.(*corev1.Pod).Name, "@", o.(*corev1.Pod).ResourceVersion))
		}
		handle, err := informer.AddEventHandler(cache.ResourceEventHandlerDetailedFuncs{
			AddFunc:    func(o any, initial bool) { record(fmt.Sprint("add ", initial), o) },
			UpdateFunc: func(_, o any) { record("update", o) },
			DeleteFunc: func(o any) { record("delete", o) },
		})
		if err != nil {
			t.Fatal(err)
		}
		<-handle.HasSyncedChecker().Done()
		brief := h.put(namedPod("brief"))
		h.apply(brief, brief, journal.Change{Key: brief.Key})
		synctest.Wait()
		restored, err := h.Snapshot().Amended([]journal.Change{{Key: api.KeyOf(namedPod("first"))}})
		if err != nil {
			t.Fatal(err)
		}
		// A restore expires the watch, so the informer finds the deletion by relisting.
		h.Publish(restored.Raised())
		synctest.Wait()
		if err := informer.RemoveEventHandler(handle); err != nil {
			t.Fatal(err)
		}
		h.apply(brief)
		synctest.Wait()
		// The boolean is isInInitialList, and the number is the resource version.
		want := []string{"add true first@1", "add false brief@2", "update brief@3", "delete brief@4", "tombstone a/first first@1"}
		if !slices.Equal(got, want) {
			t.Errorf("got  %q\nwant %q", got, want)
		}
	})
}

func TestIdlePodsStayEncoded(t *testing.T) {
	const pods = 200
	h := newPodHub(t)
	for n := range pods {
		p := namedPod(fmt.Sprint("p", n))
		p.Spec.NodeName = fmt.Sprint("n", n/2)
		h.apply(h.put(p))
	}
	informer := h.start(cache.ResourceEventHandlerFuncs{})
	if err := controller.AddPodNodeNameIndexer(informer); err != nil {
		t.Fatal(err)
	}
	h.decodes.Store(0)
	if found, err := informer.GetIndexer().ByIndex(controller.PodNodeNameKeyIndex, "n7"); err != nil || len(found) != 2 || h.decodes.Load() != 2 {
		t.Errorf("a lookup found %d pods (%v) and decoded %d, want 2 and 2", len(found), err, h.decodes.Load())
	}
	// Tidy evicts the decoded pods that were not read since its previous call.
	h.Snapshot().Tidy("pods")
	h.Snapshot().Tidy("pods")
	runtime.GC()
	h.decodes.Store(0)
	if informer.GetStore().List(); h.decodes.Load() != pods {
		t.Errorf("%d of %d idle pods were still decoded", pods-h.decodes.Load(), pods)
	}
}

func TestAPodThatCannotBeDecodedIsSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newPodHub(t)
		damaged := h.put(namedPod("damaged"))
		damaged.Value = []byte{0xff}
		h.apply(damaged, h.put(namedPod("intact")))
		var added []string
		h.start(cache.ResourceEventHandlerFuncs{AddFunc: func(o any) { added = append(added, o.(*corev1.Pod).Name) }})
		h.apply(h.put(namedPod("damaged")))
		synctest.Wait()
		if !slices.Equal(added, []string{"intact", "damaged"}) {
			t.Errorf("added %v, want the intact pod and then the repaired one", added)
		}
	})
}

func TestThePodStoreFindsPodsByKey(t *testing.T) {
	h := newPodHub(t)
	h.apply(h.put(namedPod("p")))
	store := h.start().GetStore()
	if keys := store.ListKeys(); !slices.Equal(keys, []string{"a/p"}) {
		t.Errorf("the keys are %q, want a/p", keys)
	}
	for name, want := range map[string]bool{"p": true, "q": false} {
		if _, exists, err := store.Get(namedPod(name)); exists != want || err != nil {
			t.Errorf("pod %s: exists %t, error %v; want %t", name, exists, err, want)
		}
	}
}
