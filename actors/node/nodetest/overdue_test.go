package nodetest_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/actors/node/overdue"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/runtime/pod"
)

func overdueEvents(w *nodetest.World) (all []*corev1.Event) {
	events := controltest.List[*corev1.Event](w.World, "events", "")
	return slices.DeleteFunc(events, func(e *corev1.Event) bool { return e.Reason != catalog.CallOverdue })
}

func expectOverdueObservations(w *nodetest.World, calls []mailbox.Call, want ...string) {
	w.T.Helper()
	var got []string
	for _, o := range overdue.Observations(calls, w.Journal.Hub().Snapshot(), nodetest.Node, time.Now()) {
		got = append(got, fmt.Sprint(o.Name, " ", o.Reason.Severity))
	}
	if !slices.Equal(got, want) {
		w.T.Errorf("got the observations %q, want %q", got, want)
	}
}

func TestAnOverdueHookIsReportedOnItsPodAndContinues(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Probes.OnHook(func(ctx context.Context, _ pod.Target, _ *corev1.LifecycleHandler) error {
			time.Sleep(15 * time.Minute)
			return ctx.Err()
		})
		p := w.Make(nodetest.Pod("web", func(p *corev1.Pod) {
			p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{HTTPGet: &corev1.HTTPGetAction{Path: "/migrate", Port: intstr.FromInt32(80)}}}
		}))
		w.Advance(time.Second)
		expectOverdueObservations(w, supervise.Calls(w.System))
		w.Advance(14 * time.Minute)
		expectOverdueObservations(w, supervise.Calls(w.System), "n1 SEVERITY_INFO", "web SEVERITY_WARNING")
		w.Advance(2 * time.Minute)
		expectOverdueObservations(w, supervise.Calls(w.System))
		if events := overdueEvents(w); len(events) != 1 || events[0].InvolvedObject.UID != p.UID {
			t.Errorf("got the Events %v, want one about the pod", events)
		}
		if s := w.Pod("web").Status.ContainerStatuses[0]; !s.Ready || s.RestartCount != 0 {
			t.Errorf("got %+v, want the first container to be ready", s)
		}
	})
}

func TestADeletedPodsOverdueCallsAreReportedOnTheNodeWithoutItsName(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		call := mailbox.Call{
			CallOptions: mailbox.CallOptions{Name: "remove sandbox", About: mailbox.Subject{Pod: "gone"}, ReportAfter: 2 * time.Minute},
			Caller:      mailbox.Caller{Path: "node/pods/tenant.secret", Kind: "node/pods/*"},
			Overdue:     true,
		}
		expectOverdueObservations(w, []mailbox.Call{call}, "n1 SEVERITY_WARNING")
		for range 15 {
			w.System.EventStream.Publish(call)
			w.Advance(time.Minute)
		}
		events := overdueEvents(w)
		if len(events) != 2 {
			t.Errorf("got %d Events in 15 minutes, want 2", len(events))
		}
		const want = `The call "remove sandbox" has not finished within 2m (actor node/pods/*)`
		for _, e := range events {
			if e.InvolvedObject.Kind != "Node" || e.Message != want {
				t.Errorf("got %q about a %s, want %q about the Node", e.Message, e.InvolvedObject.Kind, want)
			}
		}
	})
}
