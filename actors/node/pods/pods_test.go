package pods

import (
	"net/http"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The pods actor supervises one worker per pod. A worker that starts sends Hello with the number of its instance, and
// gets Keep with its pod and its existing containers. Workers send numbered status reports, which the actor commits
// and acknowledges with Written.

// An earlier listing could lack a container that the previous instance of the worker created.
func TestKeepUsesAListingThatBeganAfterHello(t *testing.T) {
	for _, firstFails := range []bool{false, true} {
		runWithWeb(t, func(n *testNode, _ *corev1.Pod) {
			n.startListing() // during this listing, the worker creates a container and restarts
			n.hello("web", 2)
			n.expectNothing("web", "before a listing")
			if firstFails {
				n.failListing()
				n.Advance(listRetryMin)
			} else {
				n.finishListing()
			}
			n.expectNothing("web", "after a listing from before the Hello")
			n.finishListing(container.Container{ID: "web.a.0", Pod: container.Pod{UID: "web"}})
			if k := expectOne[pod.Keep](n, "web"); k.Instance != 2 || len(k.Found.Containers) != 1 {
				t.Errorf("got %+v, want a Keep for instance 2 with its container", k)
			}
		})
	}
}

func TestWritesAreRetriedAfterAFullDisk(t *testing.T) {
	runWithWeb(t, func(n *testNode, web *corev1.Pod) {
		n.Tell(pod.Note{Pod: web, Reason: "Started", At: time.Unix(1, 0)})
		n.report("web", 1, corev1.PodRunning)
		first := n.takeCommit()
		n.Advance(linger)
		n.finishCommit(&apierrors.StatusError{ErrStatus: metav1.Status{Code: http.StatusInsufficientStorage}})
		n.expectNothing("web", "after a rejected write")
		n.Advance(commitRetryMin)
		if again := n.takeCommit(); len(first) != 2 || len(again) != 2 || again[0].Op != command.Status || again[1].Key != first[1].Key {
			t.Errorf("wrote %+v and then %+v, want the same writes retried", first, again)
		}
	})
}

func TestATerminalPodIsNotDeleted(t *testing.T) {
	runWithWeb(t, func(n *testNode, web *corev1.Pod) {
		n.report("web", 1, corev1.PodFailed)
		n.Tell(pod.Ended{UID: "web"})
		first := n.takeCommit()
		n.failCommit()
		n.Advance(commitRetryMin)
		if again := n.takeCommit(); len(first) != 1 || len(again) != 1 || again[0].Op != command.Status {
			t.Errorf("wrote %+v and then %+v, want the same writes retried", first, again)
		}
		n.finishCommit(nil)
		deleted := web.DeepCopy()
		deleted.ResourceVersion, deleted.DeletionTimestamp = "2", &metav1.Time{Time: time.Unix(1, 0)}
		n.change(feed.Change{Pod: deleted})
		if last := n.takeCommit(); len(last) != 1 || last[0].Op != command.Delete {
			t.Errorf("once it is deleted: wrote %+v, want one deletion", last)
		}
	})
}

func TestReportsCoalesce(t *testing.T) {
	runWithWeb(t, func(n *testNode, web *corev1.Pod) {
		expectStatus := func(want corev1.PodPhase) {
			t.Helper()
			changes := n.takeCommit()
			isOneStatus := len(changes) == 1 && changes[0].Op == command.Status && changes[0].UID == "web"
			if !isOneStatus || changes[0].Object.(*corev1.Pod).Status.Phase != want {
				t.Errorf("got %+v, want one status with phase %s", changes, want)
			}
		}
		n.Tell(pod.Note{Pod: web, Reason: "Started"})
		n.Advance(linger) // the reports wait for this Event's commit
		n.report("web", 1, corev1.PodPending)
		n.report("web", 2, corev1.PodRunning)
		n.finishCommit(nil)
		expectStatus(corev1.PodRunning)
		// A newer report arrives during the commit, which fails. The newer report wins.
		n.report("web", 3, corev1.PodFailed)
		n.failCommit()
		n.Advance(commitRetryMin)
		expectStatus(corev1.PodFailed)
		n.finishCommit(nil)
		if got := expectOne[pod.Written](n, "web"); got.Number != 3 {
			t.Errorf("sent %+v, want an acknowledgment of report 3", got)
		}
	})
}

func TestAWorkerGetsNoAcknowledgmentForItsPredecessor(t *testing.T) {
	runWithWeb(t, func(n *testNode, _ *corev1.Pod) {
		n.report("web", 7, corev1.PodRunning) // in flight
		n.report("web", 8, corev1.PodRunning)
		n.hello("web", 1) // it was restarted
		n.finishListing()
		expectOne[pod.Keep](n, "web")
		n.finishCommit(nil)
		n.expectNothing("web", "after the previous instance's write")
		if left := n.takeCommit(); len(left) != 0 {
			t.Errorf("writes for the previous instance: %+v, want none", left)
		}
		n.report("web", 1, corev1.PodRunning)
		n.finishCommit(nil)
		if got := expectOne[pod.Written](n, "web"); got.Number != 1 {
			t.Errorf("sent %+v, want an acknowledgment of report 1", got)
		}
	})
}

func TestVolumesStayUntilThePodsAreKnown(t *testing.T) {
	run(t, nodeWithCPUs("1"), nil, func(n *testNode) {
		reply := pod.VolumesOf{UIDs: []types.UID{"web"}}
		n.Tell(reply) // to a previous instance
		if got := n.Messages("volumes"); len(got) != 0 {
			t.Errorf("before a listing: sent %+v, want nothing", got)
		}
		n.finishListing()
		n.Tell(reply)
		if got, want := n.Messages("volumes"), []any{pod.Volumes{}, pod.Unmount{UID: "web"}}; !slices.Equal(got, want) {
			t.Errorf("after a listing: sent %+v, want %+v", got, want)
		}
	})
}

func TestChangesOfReferencedObjectsAreForwarded(t *testing.T) {
	podWithSecret := func(name string) *corev1.Pod {
		p := podRequesting(name, "0", 1)
		p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "pull"}}
		return p
	}
	key := api.Key{Resource: api.Secrets, Namespace: "default", Name: "pull"}
	version := func(v string) api.Sources {
		return api.Sources{Secrets: map[string]*corev1.Secret{"pull": {ObjectMeta: metav1.ObjectMeta{ResourceVersion: v}}}}
	}
	run(t, nodeWithCPUs("1"), nil, func(n *testNode) {
		setSecret := func(v string) {
			n.feed.sources = version(v)
			n.change(feed.Change{Source: key})
		}
		n.finishListing()
		setSecret("1")
		n.change(feed.Change{Pod: podWithSecret("b")})
		n.change(feed.Change{Pod: podWithSecret("a")})
		if all := n.actor.readersOf(key); len(all) != 2 || all[0].UID != "a" {
			t.Errorf("got the readers %v, want a and b", all)
		}
		setSecret("2")
		n.expectNothing("a", "before its Hello")
		n.hello("a", 1)
		if k := expectOne[pod.Keep](n, "a"); !k.Sources.Equal(version("2")) {
			t.Errorf("Keep has %+v, want version 2", k.Sources)
		}
		setSecret("2")
		n.expectNothing("a", "without a change")
		setSecret("3")
		if d := expectOne[pod.Desired](n, "a"); !d.Sources.Equal(version("3")) {
			t.Errorf("got %+v, want version 3 forwarded", d.Sources)
		}
		// In a new list, the pod is unchanged but the Secret differs.
		n.feed.sources = version("4")
		n.replacePods(podWithSecret("a"))
		if d := expectOne[pod.Desired](n, "a"); !d.Sources.Equal(version("4")) {
			t.Errorf("after a list: got %+v, want version 4", d.Sources)
		}
		n.expectNothing("b", "before its Hello")
		n.change(feed.Change{Pod: podWithSecret("a"), Gone: true})
		n.Tell(pod.Ended{UID: "a"})
		if all := n.actor.readersOf(key); len(all) != 1 || all[0].UID != "b" {
			t.Errorf("after the removal of a: got the readers %v, want b", all)
		}
		n.stopWorker("b") // which the list did not name
		if len(n.actor.readers) != 0 {
			t.Errorf("leaked readers: %v, want none", n.actor.readers)
		}
	})
}

// The next worker gets Keep only after its own Hello.
func TestAWorkerStopsWhileWaitingForKeep(t *testing.T) {
	run(t, nodeWithCPUs("1"), []*corev1.Pod{podRequesting("web", "0", 1)}, func(n *testNode) {
		n.hello("web", 1)
		n.stopWorker("web")
		n.finishListing()
		n.expectNothing("web", "before the new worker's Hello")
		n.hello("web", 2)
		n.finishListing()
		expectOne[pod.Keep](n, "web")
	})
}

func TestFailuresAreRetriedWithBackoff(t *testing.T) {
	runWithWeb(t, func(n *testNode, _ *corev1.Pod) {
		expectRetry := func(what string, delay time.Duration, begun func() bool) {
			t.Helper()
			n.Advance(delay - time.Millisecond)
			early := begun()
			n.Advance(time.Millisecond)
			if early || !begun() {
				t.Errorf("want the next %s after exactly %s; it began earlier: %t", what, delay, early)
			}
		}
		for range 2 { // a success resets the delay
			n.startListing()
			for _, delay := range []time.Duration{listRetryMin, 2 * listRetryMin, 4 * listRetryMin} {
				n.failListing()
				expectRetry("listing", delay, n.actor.relist.Running)
			}
			n.finishListing()

			n.report("web", 1, corev1.PodRunning)
			for _, delay := range []time.Duration{commitRetryMin, 2 * commitRetryMin, 4 * commitRetryMin} {
				n.failCommit()
				expectRetry("commit", delay, func() bool { return len(n.takeCommit()) > 0 })
			}
			n.finishCommit(nil)
		}
	})
}

// A worker that fails too often is suspended until a retry. The only expected message is the Keep after that retry.
func TestASuspendedWorkerGetsNoListsOrAcknowledgments(t *testing.T) {
	runWithWeb(t, func(n *testNode, _ *corev1.Pod) {
		suspended := supervise.Suspended{Child: n.PID(workerPath("web"))}
		n.report("web", 7, corev1.PodRunning)
		n.Tell(suspended)
		n.finishCommit(nil)
		n.expectNothing("web", "status written")
		n.finishListing()
		n.expectNothing("web", "listed")

		n.hello("web", 1)
		n.Tell(suspended)
		n.finishListing()
		n.expectNothing("web", "suspended before its Keep")
		n.finishListing()
		n.expectNothing("web", "listed again")
		n.hello("web", 1)
		n.finishListing()
		expectOne[pod.Keep](n, "web")
	})
}
