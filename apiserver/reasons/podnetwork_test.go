package reasons_test

import (
	"context"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// newWatched (problems_test.go) is a fake cluster for "troupe why", with its pods on the node n1. observer returns the
// failures that n1 measures. newSite adds an Ingress, a Service and a pod (s.app), all named web. failRequests sets an
// observer that reports failed HTTP requests.

// The Service db is at 10.96.0.9:80, and its pod, objects[1], moves to n2. Both clients fail to connect to it. The map
// gives the node that has each network failure.
func TestClientsOfAFailingNodeAreOneProblem(t *testing.T) {
	for code, node := range map[why.Code]string{catalog.ForwardingBlocked: "n1", catalog.ServiceRulesFailed: "n1", catalog.PeerUnreachable: "n2"} {
		w, now := newWatched(), time.Now()
		w.service("db", 8080)
		w.objects[1].(*corev1.Pod).Spec.NodeName = "n2"
		w.node("n2", corev1.ConditionTrue)
		observed := []*messages.Observation{why.Observation(view.NodeKey(node), "", why.Of("its network", why.Stuck(code, "fails")))}
		for _, name := range []string{"a", "b"} {
			p := w.pod(name)
			w.dial(p, "db", "10.96.0.9:80", graph.Refused, now)
			w.failRequests(p, catalog.BackendErrors, now, now)
			requests, _ := w.observer(t.Context())
			observed = append(observed, requests...)
		}
		w.observer = func(context.Context) ([]*messages.Observation, error) { return observed, nil }
		found := checkProblems(t, w.serve(t)).Problems
		if len(found) != 1 || found[0].Object != view.NodeKey(node) || found[0].Code != code || len(found[0].Affected) < 2 {
			t.Errorf("%s: got %+v, want one problem of %s that affects both clients", code, found, node)
		}
	}
}

// Of these warnings, only a conflict with the host's rules can drop packets.
func TestOnlySomeWarningsOfANodeExplainAnUnreachableBackend(t *testing.T) {
	for code, want := range map[why.Code]bool{catalog.MeshOpen: false, catalog.DataDiskFull: false, catalog.HostRuleConflict: true} {
		s := newSite()
		s.failRequests()
		observed, _ := s.observer(t.Context())
		observed[0].Reason.Code = catalog.BackendUnreachable
		warning := why.Of("its host", why.Stuck(code, "has a warning"))
		warning.Severity = messages.Severity_SEVERITY_WARNING
		observed = append(observed, why.Observation(view.NodeKey("n1"), "", warning))
		s.observer = func(context.Context) ([]*messages.Observation, error) { return observed, nil }
		r, err := s.serve(t).GetReason(t.Context(), &messages.GetReason{Resource: api.KeyOf(s.ingress).Resource, Namespace: "team", Name: "web"})
		if err != nil || strings.Contains(flatten(r), "has a warning") != want {
			t.Errorf("%s: got %v, %v; want it as a cause: %t", code, r, err, want)
		}
	}
}

// The note must appear exactly when the node's observer has failed.
func TestMissingMeasurementsAreNoted(t *testing.T) {
	for _, err := range []error{nil, context.DeadlineExceeded} {
		s := newSite()
		s.observer = func(context.Context) ([]*messages.Observation, error) { return nil, err }
		for _, o := range []api.Object{s.ingress, s.app} {
			s.expectAdvice(t, o, "measurements of node n1 are missing", err != nil)
		}
	}
}
