package join

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/messages"
)

// Leave removes a node gracefully and reports its stages: PODS while it drains the node, JOURNAL while a server leaves
// Raft, and LEFT. w is a cluster of one server (join_test.go), and config.Servers fakes the IDs of the Raft members.
//
// A joined server's Raft ID is its machine ID, Store.Machine(); "1" and "other" stand for another server.
// Store.ToServer returns a node's client credentials. No agent runs on the joined nodes, so the tests set their Ready
// conditions and remove their stopped pods.

// leave calls Leave with the credentials in config, and returns the reported stages.
func (w *world) leave(t *testing.T, config *tls.Config, m *messages.Leave, onProgress func(*messages.Leaving)) ([]messages.Leaving_Stage, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	steps, err := w.dial(t, config).Leave(ctx, m)
	var stages []messages.Leaving_Stage
	for err == nil {
		var step *messages.Leaving
		if step, err = steps.Recv(); err == nil {
			stages = append(stages, step.Stage)
			onProgress(step)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return stages, err
}

// setReady sets the node's Ready condition.
func (w *world) setReady(t *testing.T, name string, as corev1.ConditionStatus) {
	t.Helper()
	n := w.node(t, name).DeepCopy()
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: as}}
	w.reg.Change(command.Change{Op: command.Status, Key: api.KeyOf(n), Object: n, UID: n.UID})
}

// createPod creates a pod on a node, with an owner if controlled is set.
func (w *world) createPod(name, node string, controlled bool) {
	yes := true
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"},
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "c", Image: "i"}}},
	}
	if controlled {
		p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "ReplicationController", Name: "rc", UID: "1", Controller: &yes}}
	}
	w.reg.Must(p)
}

func TestANodeLeaves(t *testing.T) {
	w := newWorld(t)
	servers := []string{"other"}
	w.srv.config.Servers = func() []string { return servers }
	o := w.joinWorker(t, "n1")
	w.setReady(t, "n1", corev1.ConditionTrue)
	w.createPod("a", "n1", true)
	w.createPod("elsewhere", "n2", true)
	pod := api.Key{Resource: "pods", Namespace: "default", Name: "a"}
	stages, err := w.leave(t, o.Store.ToServer("h2"), &messages.Leave{Node: "n1"}, func(l *messages.Leaving) {
		if l.Stage != messages.Leaving_STAGE_PODS {
			return
		}
		if !slices.Equal(l.Pods, []string{"default/a"}) || !w.node(t, "n1").Spec.Unschedulable {
			t.Errorf("got the Node spec %v and the pods %v, want a cordoned Node and default/a", w.node(t, "n1").Spec, l.Pods)
		}
		r, ok := w.reg.Journal.Hub().Get(pod)
		if !ok {
			t.Fatal("the pod was deleted before its node stopped it")
		}
		p, err := r.Object()
		if err != nil || p.GetDeletionTimestamp() == nil {
			t.Errorf("the pod is not terminating: %v, %v", p, err)
		}
		w.reg.Change(command.Change{Op: command.Delete, Key: pod}) // as its node would
	})
	if err != nil || !slices.Equal(stages, []messages.Leaving_Stage{messages.Leaving_STAGE_PODS, messages.Leaving_STAGE_LEFT}) {
		t.Errorf("got %v, %v; want the stages PODS and LEFT", stages, err)
	}
	if w.node(t, "n1") != nil {
		t.Error("the Node still exists")
	}
	if _, ok := w.reg.Journal.Hub().Get(api.Key{Resource: "pods", Namespace: "default", Name: "elsewhere"}); !ok {
		t.Error("another node's pod was deleted")
	}
	if _, err := w.leave(t, o.Store.ToServer("h2"), &messages.Leave{Node: "n1"}, nil); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a second Leave: got %v, want PermissionDenied", err)
	}
}

func TestAServerLeavesTheJournal(t *testing.T) {
	w := newWorld(t)
	o := w.joinOptions(t, "s2", w.token(t, "server"))
	if err := Join(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	w.setReady(t, "s2", corev1.ConditionTrue)
	polls := 0
	w.srv.config.Servers = func() []string { // the server stays in Raft for a few polls
		if polls++; w.node(t, "s2") == nil && polls > 4 {
			return []string{"1"}
		}
		return []string{"1", o.Store.Machine()}
	}
	stages, err := w.leave(t, o.Store.ToServer("h2"), &messages.Leave{Node: "s2"}, func(*messages.Leaving) {})
	if err != nil || !slices.Equal(stages, []messages.Leaving_Stage{messages.Leaving_STAGE_JOURNAL, messages.Leaving_STAGE_LEFT}) || polls < 5 {
		t.Errorf("got %v after %d polls, %v; want the stages JOURNAL and LEFT after at least 5", stages, polls, err)
	}
}

// A removed server may never receive the Raft entry that removes it. Here s2 always lists itself, so it must query its
// peer (Unseated), which reports the removal at its third poll.
func TestALeavingServerConfirmsRemovalWithAPeer(t *testing.T) {
	w := newWorld(t)
	o := w.joinOptions(t, "s2", w.token(t, "server"))
	if err := Join(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	w.setReady(t, "s2", corev1.ConditionTrue)
	both, polls := []string{"1", o.Store.Machine()}, 0
	own := w.srv.config
	w.srv.config.Former = func(machine string) string { return machine }
	w.srv.config.Servers = func() []string {
		if polls++; polls > 2 {
			return both[:1]
		}
		return both
	}
	leave := func(at *world) bool {
		stages, err := at.leave(t, o.Store.ToServer("h2"), &messages.Leave{Node: "s2"}, func(*messages.Leaving) {})
		return err == nil && slices.Contains(stages, messages.Leaving_STAGE_LEFT)
	}
	own.Store, own.Servers = o.Store, func() []string { return both }
	own.Unseated = func(context.Context) bool { return leave(w) }
	if left := leave(&world{address: serve(t, NewServer(own), o.Store.Listener("h2"))}); !left || polls != 3 {
		t.Errorf("left: %v, after %d polls by the peer; want true after 3", left, polls)
	}
}

func TestDaemonSetPodsDoNotBlockLeave(t *testing.T) {
	w := newWorld(t)
	w.srv.config.Servers = func() []string { return []string{"other"} }
	o := w.joinWorker(t, "n1")
	w.setReady(t, "n1", corev1.ConditionTrue)
	w.reg.Must(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "logs", Namespace: "default", OwnerReferences: []metav1.OwnerReference{
			{APIVersion: "apps/v1", Kind: "DaemonSet", Name: "logs", UID: "1", Controller: new(true)},
		}},
		Spec: corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
	})
	stages, err := w.leave(t, o.Store.ToServer("h2"), &messages.Leave{Node: "n1"}, func(*messages.Leaving) {})
	if err != nil || !slices.Equal(stages, []messages.Leaving_Stage{messages.Leaving_STAGE_LEFT}) {
		t.Errorf("got %v, %v; want only the stage LEFT", stages, err)
	}
}

// The other Raft member has given up its vote, as a purged server has.
func TestTheOnlyVoterCannotLeave(t *testing.T) {
	w := newWorld(t)
	server := w.joinOptions(t, "s2", w.token(t, "server"))
	if err := Join(t.Context(), server); err != nil {
		t.Fatal(err)
	}
	w.setReady(t, "s2", corev1.ConditionTrue)
	w.srv.config.Servers = func() []string { return []string{"other", server.Store.Machine()} }
	w.srv.config.Voters = func() []string { return []string{server.Store.Machine()} }
	_, err := w.leave(t, server.Store.ToServer("h2"), &messages.Leave{Node: "s2"}, func(*messages.Leaving) {})
	if status.Code(err) != codes.FailedPrecondition || w.node(t, "s2").Spec.Unschedulable {
		t.Errorf("got %v, want FailedPrecondition and an unchanged Node", err)
	}
}

func TestLeaveIsRefused(t *testing.T) {
	w := newWorld(t)
	server := w.joinOptions(t, "s2", w.token(t, "server"))
	if err := Join(t.Context(), server); err != nil {
		t.Fatal(err)
	}
	w.srv.config.Servers = func() []string { return []string{server.Store.Machine()} }
	one, bare := w.joinWorker(t, "n1"), w.joinWorker(t, "n2")
	for _, name := range []string{"s2", "n2"} {
		w.setReady(t, name, corev1.ConditionTrue)
	}
	w.setReady(t, "n1", corev1.ConditionUnknown)
	// This pod has no controller that would replace it.
	w.createPod("lonely", "n2", false)
	for name, c := range map[string]struct {
		as       Options
		node     string
		code     codes.Code
		wantText string
	}{
		"another node":        {one, "n2", codes.PermissionDenied, `cannot remove node "n2"`},
		"the only server":     {server, "s2", codes.FailedPrecondition, "the only server"},
		"an unreachable node": {one, "n1", codes.FailedPrecondition, "troupe delete node n1"},
		"a bare pod":          {bare, "n2", codes.FailedPrecondition, "default/lonely"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := w.leave(t, c.as.Store.ToServer("h2"), &messages.Leave{Node: c.node}, func(l *messages.Leaving) { t.Errorf("unexpected progress: %v", l) })
			if status.Code(err) != c.code || !strings.Contains(err.Error(), c.wantText) {
				t.Errorf("missing or wrong error: %v", err)
			}
			if n := w.node(t, c.node); n == nil || n.Spec.Unschedulable {
				t.Errorf("the Node was cordoned or deleted: %v", n)
			}
		})
	}
}
