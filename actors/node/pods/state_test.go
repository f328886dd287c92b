package pods

import (
	"errors"
	"net/http"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The pods actor supervises one worker per pod. These tests call its state machine, whose methods return effects. A
// worker that starts sends hello(uid, instance), and gets pod.Keep with its pod and its existing containers. relist
// begins a listing of the runtime, and relisted completes it. Workers send numbered status reports. batch returns the
// pending writes, and committed takes their results and acknowledges them with pod.Written. largeNodeState
// (admit_test.go) is a node that admits every pod.

// An earlier listing could lack a container that the previous instance of the worker created.
func TestKeepUsesAListingThatBeganAfterHello(t *testing.T) {
	s := largeNodeState()
	findKeep := func(effects []effect) *pod.Keep {
		for _, e := range effects {
			if e, ok := e.(send); ok {
				if k, ok := e.message.(pod.Keep); ok {
					return &k
				}
			}
		}
		return nil
	}
	s.relist()
	s.relisted(listed{})
	s.changed(change{Change: feed.Change{Pod: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1", ResourceVersion: "1"}}}})
	if findKeep(s.hello("u1", 1)) == nil {
		t.Fatal("a new pod's worker got no Keep")
	}
	s.relist() // during this listing, the worker creates a container and restarts
	if k := findKeep(s.hello("u1", 2)); k != nil {
		t.Fatalf("sent %+v before a listing", k)
	}
	effects := s.relisted(listed{})
	if k := findKeep(effects); k != nil {
		t.Fatalf("sent a listing from before the hello: %+v", k)
	}
	if _, again := effects[len(effects)-1].(listRuntime); !again {
		t.Fatalf("got %v, want another listing", effects)
	}
	k := findKeep(s.relisted(listed{containers: []container.Container{{ID: "u1.a.0", Pod: container.Pod{UID: "u1"}}}}))
	if k == nil || k.Instance != 2 || len(k.Found.Containers) != 1 {
		t.Fatalf("got %+v, want a Keep for instance 2 with its container", k)
	}
}

func TestWritesAreRetriedAfterAFullDisk(t *testing.T) {
	s := largeNodeState()
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1", ResourceVersion: "1"}}
	s.relisted(listed{})
	s.changed(change{Change: feed.Change{Pod: p}})
	s.hello("u1", 1)
	s.reported(pod.Report{UID: "u1", Status: &corev1.PodStatus{Phase: corev1.PodRunning}, Number: 1})
	s.recordEvent(pod.Note{Pod: p, Reason: "Started", At: time.Unix(1, 0)}, "x")
	first := s.batch()
	full := command.Result{Err: &apierrors.StatusError{ErrStatus: metav1.Status{Code: http.StatusInsufficientStorage}}}
	for _, e := range s.committed(first, []command.Result{full, full}, nil) {
		if e, ok := e.(send); ok {
			t.Errorf("unexpectedly sent %+v", e.message)
		}
	}
	if again := s.batch(); len(first) != 2 || len(again) != 2 || again[0].Op != command.Status || again[1].Key != first[1].Key {
		t.Errorf("wrote %+v and then %+v, want the same writes retried", first, again)
	}
}

func TestATerminalPodIsNotDeleted(t *testing.T) {
	s := largeNodeState()
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1", ResourceVersion: "1"}}
	s.relisted(listed{})
	s.changed(change{Change: feed.Change{Pod: p}})
	s.hello("u1", 1)
	s.reported(pod.Report{UID: "u1", Status: &corev1.PodStatus{Phase: corev1.PodFailed}, Number: 1})
	s.cleanedUp("u1")
	first := s.batch()
	s.committed(first, nil, errors.New("no leader"))
	if again := s.batch(); len(first) != 1 || len(again) != 1 || again[0].Op != command.Status {
		t.Errorf("wrote %+v and then %+v, want the same writes retried", first, again)
	}
	deleted := p.DeepCopy()
	deleted.ResourceVersion, deleted.DeletionTimestamp = "2", &metav1.Time{Time: time.Unix(1, 0)}
	s.changed(change{Change: feed.Change{Pod: deleted}})
	if last := s.batch(); len(last) != 1 || last[0].Op != command.Delete {
		t.Errorf("once it is deleted: %+v", last)
	}
}

func TestAWorkerGetsNoAcknowledgmentForItsPredecessor(t *testing.T) {
	s := largeNodeState()
	s.relisted(listed{})
	s.changed(change{Change: feed.Change{Pod: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1", ResourceVersion: "1"}}}})
	report := func(number uint64) {
		s.reported(pod.Report{UID: "u1", Status: &corev1.PodStatus{Phase: corev1.PodRunning}, Number: number})
	}
	s.hello("u1", 1)
	report(7)
	inFlight := s.batch()
	report(8)
	s.hello("u1", 1) // it was restarted
	s.relisted(listed{})
	for _, e := range s.committed(inFlight, make([]command.Result, 1), nil) {
		if e, ok := e.(send); ok {
			t.Errorf("unexpectedly sent %+v", e.message)
		}
	}
	if left := s.batch(); len(left) != 0 {
		t.Errorf("writes for the previous instance: %+v, want none", left)
	}
	report(1)
	sent := s.committed(s.batch(), make([]command.Result, 1), nil)
	if e, ok := sent[len(sent)-1].(send); !ok || e.message != (pod.Written{Number: 1}) {
		t.Errorf("sent %+v, want an acknowledgment of report 1", sent)
	}
}

func TestVolumesStayUntilThePodsAreKnown(t *testing.T) {
	s := largeNodeState()
	answer := pod.VolumesOf{UIDs: []types.UID{"u1"}} // a reply to a previous instance
	if effects := s.unmountOrphans(answer); len(effects) != 0 {
		t.Errorf("effects before a listing: %v, want none", effects)
	}
	s.relisted(listed{})
	if effects := s.unmountOrphans(answer); len(effects) != 1 {
		t.Errorf("effects after a listing: %v, want 1", effects)
	}
}

func TestChangesOfReferencedObjectsAreForwarded(t *testing.T) {
	s := largeNodeState()
	podWithSecret := func(name, uid string) *corev1.Pod {
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(uid), ResourceVersion: "1"},
			Spec:       corev1.PodSpec{ImagePullSecrets: []corev1.LocalObjectReference{{Name: "pull"}}},
		}
	}
	key := api.Key{Resource: api.Secrets, Namespace: "default", Name: "pull"}
	version := func(v string) api.Sources {
		return api.Sources{Secrets: map[string]*corev1.Secret{"pull": {ObjectMeta: metav1.ObjectMeta{ResourceVersion: v}}}}
	}
	s.relisted(listed{})
	for _, p := range []*corev1.Pod{podWithSecret("b", "u2"), podWithSecret("a", "u1")} {
		s.changed(change{feed.Change{Pod: p}, version("1")})
	}
	if all := s.readersOf(key); len(all) != 2 || all[0].UID != "u1" {
		t.Fatalf("got the readers %v, want u1 and u2", all)
	}
	if effects := s.sourcesChanged("u1", version("2")); len(effects) != 0 {
		t.Errorf("effects before the worker's hello: %v, want none", effects)
	}
	if k := s.hello("u1", 1)[0].(send).message.(pod.Keep); !k.Sources.Equal(version("2")) {
		t.Errorf("Keep has %+v, want version 2", k.Sources)
	}
	if effects := s.sourcesChanged("u1", version("2")); len(effects) != 0 {
		t.Errorf("it has not changed: %v, want none", effects)
	}
	effects := s.sourcesChanged("u1", version("3"))
	if len(effects) != 1 || !effects[0].(send).message.(pod.Desired).Sources.Equal(version("3")) {
		t.Errorf("got %v, want version 3 forwarded", effects)
	}
	// In a new list, the pod is unchanged but the Secret differs.
	if effects := s.replaceAll([]change{{feed.Change{Pod: podWithSecret("a", "u1")}, version("4")}}); len(effects) != 1 || !effects[0].(send).message.(pod.Desired).Sources.Equal(version("4")) {
		t.Errorf("after a list: %v", effects)
	}
	s.changed(change{Change: feed.Change{Pod: podWithSecret("a", "u1"), Gone: true}})
	s.cleanedUp("u1")
	if s.workerStopped("u1"); len(s.readersOf(key)) != 0 && s.readersOf(key)[0].UID == "u1" {
		t.Error("a removed pod is still a reader")
	}
	s.workerStopped("u2") // which the list did not name
	if len(s.readers) != 0 {
		t.Errorf("leaked readers: %v, want none", s.readers)
	}
}

// The next worker gets Keep only after its own Hello.
func TestAWorkerStopsWhileWaitingForKeep(t *testing.T) {
	s := newState("n1")
	s.changed(change{Change: feed.Change{Pod: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1", ResourceVersion: "1"}}}})
	s.relist()
	s.hello("u1", 1)
	s.workerStopped("u1")
	for _, e := range s.relisted(listed{}) {
		if sent, ok := e.(send); ok {
			t.Errorf("sent %T before the worker's hello", sent.message)
		}
	}
}

func TestFailuresAreRetriedWithBackoff(t *testing.T) {
	s := largeNodeState()
	retryDelay := func(effects []effect) time.Duration { return effects[len(effects)-1].(wait).delay }
	for _, want := range []time.Duration{listRetryMin, 2 * listRetryMin, 4 * listRetryMin} {
		if got := retryDelay(s.relisted(listed{err: container.ErrGone})); got != want {
			t.Errorf("next listing after %s, want %s", got, want)
		}
	}
	s.relisted(listed{})
	if got := retryDelay(s.relisted(listed{err: container.ErrGone})); got != listRetryMin {
		t.Errorf("after an answer: %s", got)
	}
	for _, want := range []time.Duration{commitRetryMin, 2 * commitRetryMin, 4 * commitRetryMin} {
		if got := retryDelay(s.committed(nil, nil, errors.New("nobody leads"))); got != want {
			t.Errorf("next write after %s, want %s", got, want)
		}
	}
	s.committed(nil, nil, nil)
	if got := retryDelay(s.committed(nil, nil, errors.New("nobody leads"))); got != commitRetryMin {
		t.Errorf("after a write: %s", got)
	}
}

// A worker that fails too often is suspended until a retry. The only expected message is the Keep after that retry.
func TestASuspendedWorkerGetsNoListsOrAcknowledgments(t *testing.T) {
	expect := func(step string, effects []effect, want int) {
		t.Helper()
		var sent []any
		for _, e := range effects {
			if e, ok := e.(send); ok {
				sent = append(sent, e.message)
			}
		}
		if len(sent) != want {
			t.Errorf("%s: sent %+v, want %d messages", step, sent, want)
		}
	}
	s := largeNodeState()
	s.relisted(listed{})
	s.changed(change{Change: feed.Change{Pod: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1", ResourceVersion: "1"}}}})
	s.hello("u1", 1)
	s.reported(pod.Report{UID: "u1", Status: &corev1.PodStatus{Phase: corev1.PodRunning}, Number: 7})
	s.suspended("u1")
	expect("status written", s.committed(s.batch(), make([]command.Result, 1), nil), 0)
	expect("listed", s.relisted(listed{}), 0)

	s.hello("u1", 1)
	s.suspended("u1")
	expect("suspended before its Keep", s.relisted(listed{}), 0)
	expect("listed again", s.relisted(listed{}), 0)
	s.hello("u1", 1)
	expect("retried", s.relisted(listed{}), 1)
}
