package controltest_test

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/model"
)

// The registry is the actor that orders all writes, and stores them in batches in the journal, the Raft datastore. A
// commit is a list of changes, each with its own result. A retry with the same commit ID gets the stored results. A
// Sync waits for all earlier commits.
//
// w.Commit generates an ID, and w.CommitAs takes one. w.Journal is a fake: SetFull simulates a full disk, Hold blocks
// writes, Depose ends the leadership, and Lose drops the next write's confirmation. w.Fail restarts an actor.

func configMap(name string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Data: map[string]string{"a": "1"}}
}

func TestWritesCheckPreconditionsAndSetVersions(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		created := w.Create(configMap("a"))
		if created.GetUID() == "" || created.GetResourceVersion() == "" || created.GetCreationTimestamp().Time.IsZero() {
			t.Errorf("a created object lacks what the registry gives: %+v", created.GetResourceVersion())
		}
		again := w.Commit(command.Change{Op: command.Create, Key: configMapKey("a"), Object: configMap("a")})
		if !apierrors.IsAlreadyExists(again.Results[0].Err) {
			t.Errorf("a name twice: %v", again.Results[0].Err)
		}
		changed := configMap("a")
		changed.UID = created.GetUID()
		changed.CreationTimestamp = created.GetCreationTimestamp()
		changed.Data["a"] = "2"
		stale := w.Commit(command.Change{Op: command.Update, Key: configMapKey("a"), Object: changed, Version: 1})
		if !apierrors.IsConflict(stale.Results[0].Err) {
			t.Errorf("an update of a stale version: %v", stale.Results[0].Err)
		}
		updated := w.Must(command.Change{Op: command.Update, Key: configMapKey("a"), Object: changed})
		if updated.GetResourceVersion() == created.GetResourceVersion() {
			t.Error("an update kept the version")
		}
		same := w.Must(command.Change{Op: command.Update, Key: configMapKey("a"), Object: changed})
		if same.GetResourceVersion() != updated.GetResourceVersion() {
			t.Error("an update that changes nothing got a new version")
		}
		wrong := w.Commit(command.Change{Op: command.Delete, Key: configMapKey("a"), UID: "another"})
		if !apierrors.IsConflict(wrong.Results[0].Err) {
			t.Errorf("a delete of another UID: %v", wrong.Results[0].Err)
		}
		w.Must(command.Change{Op: command.Delete, Key: configMapKey("a")})
		if w.Get(configMapKey("a")) != nil {
			t.Error("a deleted object is still there")
		}
		missing := w.Commit(command.Change{Op: command.Delete, Key: configMapKey("a")})
		if !apierrors.IsNotFound(missing.Results[0].Err) {
			t.Errorf("a delete of nothing: %v", missing.Results[0].Err)
		}
		homeless := configMap("x")
		homeless.Namespace = "nowhere"
		refused := w.Commit(command.Change{Op: command.Create, Key: api.KeyOf(homeless), Object: homeless})
		if !apierrors.IsNotFound(refused.Results[0].Err) {
			t.Errorf("a create in a namespace that does not exist: %v", refused.Results[0].Err)
		}
	})
}

// A deposed leader's state may be stale, so it must not report even no-ops and rejections.
func TestDeposedLeaderReturnsNoStaleResults(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(configMap("a"))
		same := w.Get(configMapKey("a"))
		w.Journal.Depose()
		for _, c := range []command.Change{
			{Op: command.Update, Key: configMapKey("a"), Object: same},
			{Op: command.Create, Key: configMapKey("a"), Object: configMap("a")},
			{Op: command.Delete, Key: configMapKey("b")},
		} {
			if got := w.Commit(c); !apierrors.IsServiceUnavailable(got.Err) {
				t.Errorf("%v %s: %v, %v", c.Op, c.Key, got.Err, got.Results)
			}
		}
	})
}

func TestOneCommitMayBuildOnItself(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		second := configMap("a")
		second.Data["a"] = "2"
		answer := w.Commit(
			command.Change{Op: command.Create, Key: configMapKey("a"), Object: configMap("a")},
			command.Change{Op: command.Update, Key: configMapKey("a"), Object: second},
			command.Change{Op: command.Create, Key: configMapKey("a"), Object: configMap("a")},
			command.Change{Op: command.Delete, Key: configMapKey("a")},
			command.Change{Op: command.Create, Key: configMapKey("a"), Object: configMap("a")},
		)
		for i, want := range []bool{true, true, false, true, true} {
			if got := answer.Results[i].Err == nil; got != want {
				t.Errorf("change %d: %v", i, answer.Results[i].Err)
			}
		}
		if got := w.Get(configMapKey("a")).(*corev1.ConfigMap).Data["a"]; got != "1" {
			t.Errorf("the final value is %q, want 1", got)
		}
	})
}

func TestTheSameCommandTwiceIsDoneOnce(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		change := command.Change{Op: command.Create, Key: api.Key{Resource: "configmaps", Namespace: "default"}, Object: configMap("")}
		change.Object.SetGenerateName("web-")
		first := w.CommitAs("same", change)
		name := first.Results[0].Object.GetName()
		w.Create(configMap("other"))
		w.Fail(actors.RegistryPath)
		again := w.CommitAs("same", change)
		if again.Err != nil || again.Results[0].Err != nil || again.Results[0].Object.GetName() != name {
			t.Errorf("the retry returned %+v, want the first result", again)
		}
		if got := w.Names("configmaps", "default"); len(got) != 2 {
			t.Errorf("got the ConfigMaps %v, want 2", got)
		}
		w.CommitAs("refused", command.Change{Op: command.Create, Key: configMapKey("other"), Object: configMap("other")}, command.Change{Op: command.Create, Key: configMapKey("new"), Object: configMap("new")})
		w.Must(command.Change{Op: command.Delete, Key: configMapKey("other")})
		again = w.CommitAs("refused", command.Change{Op: command.Create, Key: configMapKey("other"), Object: configMap("other")}, command.Change{Op: command.Create, Key: configMapKey("new"), Object: configMap("new")})
		if !apierrors.IsAlreadyExists(again.Results[0].Err) || again.Results[1].Err != nil {
			t.Errorf("a half refused command asked again: %v, %v", again.Results[0].Err, again.Results[1].Err)
		}
		ask := command.Change{Op: command.Update, Key: configMapKey("new")} // only queries the stored result
		if again = w.CommitAs("refused", ask); !apierrors.IsAlreadyExists(again.Results[0].Err) {
			t.Errorf("stored result: %+v", again.Results)
		}
		if again = w.CommitAs("never heard of", ask); !apierrors.IsConflict(again.Results[0].Err) {
			t.Errorf("result for an unknown commit ID: %+v", again.Results)
		}
	})
}

// The journal loses a write's confirmation. Whether it was dropped, applied or is applied later, the registry cannot
// tell.
func TestUnknownOutcomeIsReported(t *testing.T) {
	for _, fate := range []model.Fate{model.Gone, model.Committed, model.Late} {
		controltest.Run(t, func(w *controltest.World) {
			w.Journal.Lose(fate)
			change := command.Change{Op: command.Create, Key: configMapKey("a"), Object: configMap("a")}
			if answer := w.CommitAs("id", change); !errors.Is(answer.Err, journal.ErrUnknownOutcome) {
				t.Fatalf("fate %d: %v", fate, answer.Err)
			}
		})
	}
}

// Existing objects can still terminate and report status, and Events can report the full disk. Any other update may
// grow an object by at most 4 KiB.
func TestFullDiskAcceptsEssentialWrites(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		node := w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}}).(*corev1.Node)
		pod := w.Create(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "p"}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "i"}}}}).(*corev1.Pod)
		text := w.Create(configMap("text")).(*corev1.ConfigMap)
		w.Journal.SetFull(true)

		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeDiskPressure, Status: corev1.ConditionTrue, Message: strings.Repeat("full ", 2000)}}
		w.Must(command.Change{Op: command.Status, Key: api.KeyOf(node), Object: node})
		pod.Status = corev1.PodStatus{Phase: corev1.PodFailed, Reason: api.ReasonEvicted, Message: "The node was low on resource: ephemeral-storage."}
		w.Must(command.Change{Op: command.Status, Key: api.KeyOf(pod), Object: pod})
		text.Data = map[string]string{"a": "little"}
		w.Must(command.Change{Op: command.Update, Key: api.KeyOf(text), Object: text})
		event := func(kind, reason string) *corev1.Event {
			return &corev1.Event{
				ObjectMeta:     metav1.ObjectMeta{Namespace: "default", Name: strings.ToLower(kind + reason)},
				InvolvedObject: corev1.ObjectReference{Kind: kind}, Reason: reason,
			}
		}
		for _, e := range []*corev1.Event{event("Node", "NodeHasDiskPressure"), event("Pod", api.ReasonEvicted)} {
			w.Must(command.Change{Op: command.Create, Key: api.KeyOf(e), Object: e})
		}

		text.Data["a"] = strings.Repeat("much ", 1000)
		other := event("Pod", "Pulled")
		for _, c := range []command.Change{
			{Op: command.Update, Key: api.KeyOf(text), Object: text},
			{Op: command.Create, Key: api.KeyOf(other), Object: other},
		} {
			if answer := w.Commit(c); answer.Err == nil {
				t.Errorf("%s was accepted on a full disk", c.Key)
			}
		}
	})
}

func TestFullDiskAcceptsDeletes(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(configMap("a"))
		graceful := w.Create(configMap("graceful"))
		w.Journal.SetFull(true)
		answer := w.Commit(command.Change{Op: command.Create, Key: configMapKey("b"), Object: configMap("b")})
		if s := apierrors.APIStatus(nil); !errors.As(answer.Err, &s) || s.Status().Code != 507 {
			t.Errorf("a create on a full disk: %v", answer.Err)
		}
		w.Must(command.Change{Op: command.Delete, Key: configMapKey("a")})

		// The steps of a graceful deletion are deletes too.
		now := metav1.Now()
		terminating := graceful.DeepCopyObject().(api.Object)
		terminating.SetDeletionTimestamp(&now)
		w.Must(command.Change{Op: command.Update, Key: configMapKey("graceful"), Object: terminating})
		w.Must(command.Change{Op: command.Delete, Key: configMapKey("graceful")})
		w.Journal.SetFull(false)
		w.Create(configMap("b"))
	})
}

func TestFullDiskAppliesTheDeletesOfAMixedCommit(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(configMap("a"))
		held := configMap("held")
		held.Finalizers = []string{"example.com/hold"}
		w.Create(held)
		w.Journal.SetFull(true)
		changes := []command.Change{
			{Op: command.Create, Key: configMapKey("b"), Object: configMap("b")},
			{Op: command.Delete, Key: configMapKey("a")},
			{Op: command.Delete, Key: configMapKey("held")},
		}
		answer := w.CommitAs("mixed", changes...)
		again := w.CommitAs("mixed", changes...)
		for _, m := range []*command.Committed{answer, again} {
			if m.Err != nil {
				t.Fatal(m.Err)
			}
			s := apierrors.APIStatus(nil)
			if !errors.As(m.Results[0].Err, &s) || s.Status().Code != 507 {
				t.Errorf("the create: %v", m.Results[0].Err)
			}
			if m.Results[1].Err != nil || m.Results[2].Err != nil {
				t.Errorf("the deletes: %v, %v", m.Results[1].Err, m.Results[2].Err)
			}
		}
		if w.Get(configMapKey("a")) != nil || w.Get(configMapKey("b")) != nil || w.Get(configMapKey("held")).GetDeletionTimestamp() == nil {
			t.Error("the stored objects do not match the results")
		}
	})
}

func TestFullDiskStillReplaysEarlierResults(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		create := command.Change{Op: command.Create, Key: configMapKey("a"), Object: configMap("a")}
		w.CommitAs("once", create)
		w.Journal.SetFull(true)
		registry := w.System.NewLocalPID(actors.RegistryPath)
		var futures []interface{ Result() (any, error) }
		for _, c := range []*command.Commit{
			{ID: "under way", Changes: []command.Change{{Op: command.Create, Key: configMapKey("b"), Object: configMap("b")}}},
			{ID: "once", Changes: []command.Change{create}}, // batched with a rejected commit
			{ID: "refused", Changes: []command.Change{{Op: command.Create, Key: configMapKey("c"), Object: configMap("c")}}},
		} {
			futures = append(futures, w.System.Root.RequestFuture(registry, c, time.Minute))
		}
		w.Advance(time.Second)
		for i, refused := range []bool{true, false, true} {
			answer, err := futures[i].Result()
			if err != nil || (answer.(*command.Committed).Err != nil) != refused {
				t.Errorf("command %d: %v, %v", i, answer, err)
			}
		}
	})
}

func TestARegistryThatPanicsLosesAndDoublesNothing(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		registry := w.System.NewLocalPID(actors.RegistryPath)
		var futures []interface{ Result() (any, error) }
		for i := range 50 {
			futures = append(futures, w.System.Root.RequestFuture(registry, &command.Commit{
				ID: fmt.Sprint("w", i), Changes: []command.Change{{Op: command.Create, Key: configMapKey(fmt.Sprint("w", i)), Object: configMap(fmt.Sprint("w", i))}},
			}, time.Minute))
			if i == 20 {
				if err := w.Tree.Fail(actors.RegistryPath); err != nil {
					t.Fatal(err)
				}
			}
		}
		synctest.Wait()
		for i, f := range futures {
			answer, err := f.Result()
			if err != nil {
				t.Fatalf("write %d got no response: %v", i, err)
			}
			if errors.Is(answer.(*command.Committed).Err, journal.ErrUnknownOutcome) {
				again := w.CommitAs(fmt.Sprint("w", i), command.Change{Op: command.Create, Key: configMapKey(fmt.Sprint("w", i)), Object: configMap(fmt.Sprint("w", i))})
				if again.Err != nil || again.Results[0].Err != nil {
					t.Errorf("write %d asked again: %v %v", i, again.Err, again.Results)
				}
			}
		}
		if got := len(w.Names("configmaps", "default")); got != 50 {
			t.Errorf("%d of 50 writes are there", got)
		}
		if w.Restarts(actors.RegistryPath) != 1 {
			t.Error("the registry was not restarted")
		}
	})
}

// Each node gets the first free /24 of the fixture's pod range, 10.244.0.0/16.
func TestNodesGetPodCIDRs(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		for i, want := range []string{"10.244.0.0/24", "10.244.1.0/24", "10.244.2.0/24"} {
			node := w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("n", i)}}).(*corev1.Node)
			if node.Spec.PodCIDR != want {
				t.Errorf("node %d got %s", i, node.Spec.PodCIDR)
			}
		}
		w.Must(command.Change{Op: command.Delete, Key: api.Key{Resource: "nodes", Name: "n1"}})
		if node := w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n3"}}).(*corev1.Node); node.Spec.PodCIDR != "10.244.1.0/24" {
			t.Errorf("got %s, want the deleted node's CIDR", node.Spec.PodCIDR)
		}
		for name, part := range map[string]string{"small": "10.244.3.128/25", "large": "10.244.4.0/22", "outside": "10.9.8.0/24", "six": "fd00::/64"} {
			w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.NodeSpec{PodCIDR: part}})
		}
		if node := w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n4"}}).(*corev1.Node); node.Spec.PodCIDR != "10.244.8.0/24" {
			t.Errorf("got %s, want the first CIDR that overlaps no other", node.Spec.PodCIDR)
		}
	})
}

// Cluster IPs and node ports are exclusive even within one batch, and are reusable as soon as they are
// released.
func TestClusterIPsAndNodePortsAreExclusive(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		service := func(name, address string, port int32) *corev1.Service {
			return &corev1.Service{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
				Spec: corev1.ServiceSpec{
					Type: corev1.ServiceTypeNodePort, ClusterIP: address, ClusterIPs: []string{address},
					Ports: []corev1.ServicePort{{Port: 80, NodePort: port}},
				},
			}
		}
		keyOf := func(name string) api.Key { return api.Key{Resource: "services", Namespace: "default", Name: name} }
		create := func(name, address string, port int32) command.Change {
			return command.Change{Op: command.Create, Key: keyOf(name), Object: service(name, address, port)}
		}
		update := func(name, address string, port int32) command.Change {
			s := service(name, address, port)
			s.UID = w.Get(keyOf(name)).GetUID()
			return command.Change{Op: command.Update, Key: keyOf(name), Object: s}
		}
		// In want, + is an accepted change, and - one whose IP or port is already allocated.
		expectOutcomes := func(want string, changes ...command.Change) {
			t.Helper()
			got := ""
			for _, r := range w.Commit(changes...).Results {
				switch {
				case r.Err == nil:
					got += "+"
				case apierrors.IsInvalid(r.Err) && strings.Contains(r.Err.Error(), "is already allocated"):
					got += "-"
				default:
					got += r.Err.Error()
				}
			}
			if got != want {
				t.Errorf("%s, want %s", got, want)
			}
		}
		expectOutcomes("+-+-", create("a", "10.96.1.1", 30001), create("b", "10.96.1.1", 30002), create("b", "10.96.1.2", 30002), create("c", "10.96.1.3", 30001))
		expectOutcomes("-+", update("a", "10.96.1.2", 30001), update("a", "10.96.1.1", 30001))
		// a changes its port, b takes a's old port, and c takes b's.
		expectOutcomes("-+++", update("b", "10.96.1.2", 30001), update("a", "10.96.1.1", 30003), update("b", "10.96.1.2", 30001), create("c", "10.96.1.3", 30002))
		expectOutcomes("-++-", create("d", "10.96.1.3", 30004), command.Change{Op: command.Delete, Key: keyOf("c")}, create("d", "10.96.1.3", 30002), create("e", "10.96.1.3", 30005))
		w.Fail(actors.RegistryPath) // allocations survive a restart
		expectOutcomes("----", create("x", "10.96.1.1", 30009), create("x", "10.96.1.2", 30009), create("x", "10.96.1.9", 30003), create("x", "10.96.1.9", 30002))
		expectOutcomes("+", create("x", "10.96.1.9", 30009))
	})
}

func TestFinalizersHoldADelete(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		held := configMap("a")
		held.Finalizers = []string{"example.com/hold"}
		w.Create(held)
		w.Must(command.Change{Op: command.Delete, Key: configMapKey("a")})
		if got := w.Get(configMapKey("a")); got == nil || got.GetDeletionTimestamp() == nil {
			t.Fatalf("got %v, want a terminating object", got)
		}
		controltest.Update(w, configMapKey("a"), func(c *corev1.ConfigMap) { c.Finalizers = nil })
		w.Must(command.Change{Op: command.Delete, Key: configMapKey("a")})
		if w.Get(configMapKey("a")) != nil {
			t.Error("the object was not deleted")
		}
	})
}

func TestPurgeChecksVersionAndIgnoresFinalizers(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		held := configMap("a")
		held.Finalizers = []string{"example.com/hold"}
		seen := w.Create(held)
		version, err := strconv.ParseUint(seen.GetResourceVersion(), 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		now := controltest.Update(w, configMapKey("a"), func(c *corev1.ConfigMap) { c.Data["a"] = "2" })
		purge := command.Change{Op: command.Purge, Key: configMapKey("a"), UID: now.UID, Version: version}
		if answer := w.Commit(purge); !apierrors.IsConflict(answer.Results[0].Err) {
			t.Errorf("purge of a stale version: %v", answer.Results[0].Err)
		}
		if w.Get(configMapKey("a")) == nil {
			t.Fatal("a rejected purge deleted the object")
		}
		purge.Version++
		w.Must(purge)
		if w.Get(configMapKey("a")) != nil {
			t.Error("the object was not deleted")
		}
	})
}

// Half of all writes fail for lack of space. Both attempts must report what actually happened to the object.
func TestRejectedCommitIsNotAppliedByAQueuedRetry(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Journal.SetFaults(model.Faults{NoRoom: 0.5})
		registry := w.System.NewLocalPID(actors.RegistryPath)
		for i := range 50 {
			name := fmt.Sprint("c", i)
			release := w.Journal.Hold() // so that the retry arrives while the first attempt is in flight
			var futures []interface{ Result() (any, error) }
			for range 2 { // the second is a retry after a timeout
				futures = append(futures, w.System.Root.RequestFuture(registry, &command.Commit{
					ID: name, Changes: []command.Change{{Op: command.Create, Key: configMapKey(name), Object: configMap(name)}},
				}, time.Minute))
			}
			synctest.Wait()
			release()
			w.Advance(time.Second)
			var refused []bool
			for _, f := range futures {
				answer, err := f.Result()
				if err != nil {
					t.Fatal(err)
				}
				refused = append(refused, answer.(*command.Committed).Err != nil)
			}
			if there := w.Get(configMapKey(name)) != nil; refused[0] == there || refused[1] == there {
				t.Fatalf("%s: refused %v, and it is there: %t", name, refused, there)
			}
		}
	})
}

func TestUnstorableObjectDoesNotBlockWrites(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		strange := configMap("strange")
		strange.OwnerReferences = []metav1.OwnerReference{{APIVersion: "example.com/v1", Kind: "Thing", Name: "x", UID: "a\x00b"}}
		if answer := w.Commit(command.Change{Op: command.Create, Key: configMapKey("strange"), Object: strange}); answer.Err != nil || !apierrors.IsBadRequest(answer.Results[0].Err) {
			t.Errorf("an owner with a zero byte: %+v", answer)
		}
		event := &corev1.Event{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "a\x00b"}}
		if answer := w.Commit(command.Change{Op: command.Create, Key: api.KeyOf(event), Object: event}); answer.Err != nil || !apierrors.IsBadRequest(answer.Results[0].Err) {
			t.Errorf("a name with a zero byte: %+v", answer)
		}
		// A stored object can have 3 MiB (maxObjectBytes).
		huge := configMap("huge")
		huge.Data["a"] = strings.Repeat("x", 4<<20)
		if answer := w.Commit(command.Change{Op: command.Create, Key: configMapKey("huge"), Object: huge}); answer.Err != nil || !apierrors.IsRequestEntityTooLargeError(answer.Results[0].Err) {
			t.Errorf("an object of 4 MB: %+v", answer.Err)
		}
		w.Create(configMap("after"))
	})
}

// One journal entry takes about 6 MiB of objects, so these 20 MiB need several commits. The changes that do not fit get
// TooManyRequests.
func TestACommitTooLargeForOneEntryIsDoneInParts(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		var left []command.Change
		for i := range 20 {
			c := configMap(fmt.Sprint("c", i))
			c.Data["a"] = strings.Repeat("x", 1<<20)
			left = append(left, command.Change{Op: command.Create, Key: api.KeyOf(c), Object: c})
		}
		for rounds := 0; len(left) > 0; rounds++ {
			answer := w.Commit(left...)
			if answer.Err != nil || rounds > 4 {
				t.Fatalf("round %d, %d left: %v", rounds, len(left), answer.Err)
			}
			var refused []command.Change
			for i, r := range answer.Results {
				if apierrors.IsTooManyRequests(r.Err) {
					refused = append(refused, left[i])
				} else if r.Err != nil {
					t.Fatal(r.Err)
				}
			}
			left = refused
		}
		if w.Restarts(actors.RegistryPath) != 0 || len(w.Names("configmaps", "default")) != 20 {
			t.Error("not all is there, or the registry failed")
		}
	})
}

func TestASyncIsNotAnsweredWhileAnOutcomeIsUnknown(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Journal.Lose(model.Late)
		if answer := w.Commit(command.Change{Op: command.Create, Key: configMapKey("a"), Object: configMap("a")}); !errors.Is(answer.Err, journal.ErrUnknownOutcome) {
			t.Fatal(answer.Err)
		}
		synced := w.System.Root.RequestFuture(w.System.NewLocalPID(actors.RegistryPath), &command.Sync{}, time.Second)
		if answer, err := synced.Result(); err == nil {
			t.Errorf("got %T, and the write may still come", answer)
		}
	})
}

func TestASyncAskedAgainIsAnsweredOnce(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		release := w.Journal.Hold()
		registry := w.System.NewLocalPID(actors.RegistryPath)
		w.System.Root.Send(registry, &command.Commit{Changes: []command.Change{{Op: command.Create, Key: configMapKey("a"), Object: configMap("a")}}})
		answers := 0
		client := w.System.Root.Spawn(actor.PropsFromFunc(func(ctx actor.Context) {
			switch ctx.Message().(type) {
			case string:
				ctx.Request(registry, &command.Sync{})
			case *command.Synced:
				answers++
			}
		}))
		synctest.Wait()
		for range 5 {
			w.System.Root.Send(client, "ask")
		}
		w.Advance(time.Second)
		if answers != 0 {
			t.Error("answered while a batch was under way")
		}
		release()
		w.Advance(time.Second)
		if answers != 1 {
			t.Errorf("got %d responses, want 1", answers)
		}
	})
}

// Another node can send a commit of any size. One that does not fit in the journal must not crash the
// registry, and with it the leader.
func TestOversizedCommitIsRejected(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		long := strings.Repeat("x", journal.EntryLimit)
		if done := w.CommitAs(long, command.Change{Op: command.Create, Key: configMapKey("a"), Object: configMap("a")}); done.Err == nil {
			t.Error("an ID that fills the journal was accepted")
		}
		missing := command.Change{Op: command.Delete, Key: configMapKey(long[:journal.EntryLimit/2])}
		if done := w.Commit(command.Change{Op: command.Create, Key: configMapKey("b"), Object: configMap("b")}, missing, missing); done.Err == nil {
			t.Error("an answer that fills the journal was accepted")
		}
		if w.Get(configMapKey("a")) != nil || w.Get(configMapKey("b")) != nil {
			t.Error("something of it was written")
		}
		w.Create(configMap("c"))
		for _, a := range w.Tree.Actors() {
			if a.Restarts > 0 {
				t.Errorf("%s was restarted: %s", a.Path, a.LastFailure)
			}
		}
	})
}

func TestRegistryDoesNotMutateObjects(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		given := &corev1.Node{ObjectMeta: metav1.ObjectMeta{GenerateName: "n-"}}
		kept := given.DeepCopy()
		created := api.KeyOf(w.Must(command.Change{Op: command.Create, Key: api.KeyOf(given), Object: given}))
		for _, op := range []command.Op{command.Update, command.Status} {
			if !api.Same(given, kept) {
				t.Fatalf("the submitted object was changed to %v", given)
			}
			stored := w.Get(created)
			was := stored.DeepCopyObject().(api.Object)
			given = stored.DeepCopyObject().(*corev1.Node)
			given.Status.NodeInfo.BootID = fmt.Sprint(op)
			kept = given.DeepCopy()
			w.Must(command.Change{Op: op, Key: created, Object: given})
			if !api.Same(stored, was) || !api.Same(given, kept) {
				t.Errorf("what was stored has become %v, what was handed in %v", stored, given)
			}
		}
	})
}
