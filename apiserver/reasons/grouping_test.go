package reasons_test

import (
	"fmt"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/messages"
)

// A problem is one object to repair, with the others that it affects; checkProblems returns all of a cluster's.
// newWatched (problems_test.go) is a fake cluster whose first object is its only node. w.says has the controllers'
// reports, to which why.For adds causes. w.pod adds a ready pod, and w.workload(name, inBackOff("")) a ReplicaSet whose
// pod is in CrashLoopBackOff.

const (
	severityWarning = messages.Severity_SEVERITY_WARNING
	severityError   = messages.Severity_SEVERITY_ERROR
)

// replicas adds a ReplicaSet with two pods, of which some fail their probes, and its Service.
func (w *watched) replicas(failing int) (set, svc api.Key, pods []*corev1.Pod) {
	owner := &appsv1.ReplicaSet{ObjectMeta: meta("team", "part"), Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(2))}}
	service := &corev1.Service{ObjectMeta: meta("team", "web")}
	w.objects = append(w.objects, owner, service)
	set, svc = api.KeyOf(owner), api.KeyOf(service)
	w.says[set], w.says[svc] = why.Waiting("PodsNotReady", "lacks pods"), why.Waiting("PodsNotReady", "routes to 1 pod")
	if failing == 2 {
		w.says[svc] = why.Stuck("NoReadyEndpoints", "has no ready endpoint")
	}
	for i := range 2 {
		p := w.pod(fmt.Sprint("part-", i))
		setController(p, owner, "ReplicaSet")
		if pods = append(pods, p); i < failing {
			p.Status.Conditions[0].Status = corev1.ConditionFalse
			w.says[api.KeyOf(p)] = why.For(why.Waiting("NotReady", "is not ready"), why.Of("container c", why.Stuck("ProbeFailed", "fails its probe")))
			why.For(w.says[set], why.Object(api.KeyOf(p)))
			why.For(w.says[svc], why.Object(api.KeyOf(p)))
		}
	}
	return set, svc, pods
}

// The failure is a warning while one replica still works, and an error once none does.
func TestFailingReplicasAreOneProblemThatEscalates(t *testing.T) {
	for failing, want := range map[int]messages.Severity{1: severityWarning, 2: severityError} {
		w := newWatched()
		set, svc, _ := w.replicas(failing)
		s := w.serve(t)
		found := checkProblems(t, s).Problems
		if len(found) != 1 {
			t.Fatalf("%d failing: got %+v, want one problem", failing, found)
		}
		if p := found[0]; p.Object != set || p.Severity != want || p.Code != "ProbeFailed" || !slices.Equal(p.Affected, []api.Key{svc}) {
			t.Errorf("%d failing: got %+v, want the ReplicaSet's %s", failing, p, want)
		}
		for _, key := range []api.Key{svc, set} {
			r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name})
			if r.GetSeverity() != want {
				t.Errorf("%d failing: got %v, %v; want %s", failing, r, err, want)
			}
		}
	}
}

func TestAReadyPodDoesNotHideAnOutage(t *testing.T) {
	for name, change := range map[string]func(*watched, api.Key, *corev1.Pod){
		"the Service selects only the failing pod": func(w *watched, svc api.Key, _ *corev1.Pod) {
			why.SetState(w.says[svc], messages.ReasonState_REASON_STATE_STUCK, "NoReadyEndpoints")
		},
		"the ready pod has an error": func(w *watched, _ api.Key, p *corev1.Pod) { w.observe(p, why.Stuck("Test", "fails")) },
		"the ready pod keeps crashing": func(_ *watched, _ api.Key, p *corev1.Pod) {
			c := &p.Status.ContainerStatuses[0]
			c.RestartCount, c.State.Running.StartedAt, p.CreationTimestamp = 5, minutesAgo(0), minutesAgo(5)
			c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, StartedAt: minutesAgo(1), FinishedAt: minutesAgo(0)}
		},
	} {
		w := newWatched()
		_, svc, pods := w.replicas(1)
		change(w, svc, pods[1])
		if found := checkProblems(t, w.serve(t)).Problems; len(found) != 1 || found[0].Severity != severityError {
			t.Errorf("%s: got %+v, want one error", name, found)
		}
	}
}

func TestAMissingSecretIsOneProblemForAllWorkloads(t *testing.T) {
	w := newWatched()
	var pods []api.Key
	for i, secret := range []string{"database", "database", "mail"} {
		p := w.pod(fmt.Sprint("app-", i))
		p.Status.Phase, p.Status.Conditions[0].Status = corev1.PodPending, corev1.ConditionFalse
		cause := why.Relate(why.Stuck("CreateContainerFailed", "cannot start"), api.Key{Resource: api.Secrets, Namespace: "team", Name: secret})
		w.says[api.KeyOf(p)] = why.For(why.Waiting("NotReady", "is not ready"), why.OfContainer("c", cause))
		pods = append(pods, api.KeyOf(p))
	}
	found := checkProblems(t, w.serve(t)).Problems
	if len(found) != 2 || found[0].Object != pods[0] || !slices.Equal(found[0].Affected, pods[1:2]) || found[1].Object != pods[2] || len(found[1].Affected) > 0 {
		t.Errorf("got %+v, want one problem for each Secret", found)
	}
}

// newSite has an Ingress, a Service and a ReplicaSet with the pod s.app. Its requests fail just when db refuses its
// connection, so its ReplicaSet and Ingress are notes on db's row.
func TestAChainIsOneRow(t *testing.T) {
	s := newSite()
	db := s.workload("db", inBackOff(""))
	svc := &corev1.Service{ObjectMeta: meta("team", "db"), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.5", Ports: []corev1.ServicePort{{Port: 5432}}}}
	s.objects = append(s.objects, svc)
	s.says[api.KeyOf(svc)] = why.For(why.Stuck(catalog.NoReadyEndpoints, "is down"), s.says[db].Causes...)
	at := s.failRequests()
	s.dial(s.app, "db", "10.96.0.5:5432", graph.Refused, at)
	unrelated := s.workload("mail", inBackOff(""))
	list, err := s.serve(t).ListReasons(t.Context(), &messages.ListReasons{Namespace: "team"})
	if err != nil || len(list.Reasons) != 2 || why.KeyOf(list.Reasons[0]) != db || why.KeyOf(list.Reasons[1]) != unrelated {
		t.Fatalf("got %v, %v; want a row for each crashing workload", list, err)
	}
	var affected []api.Key
	for _, note := range list.Reasons[0].Notes {
		affected = append(affected, why.KeyOf(note))
	}
	if want := []api.Key{api.KeyOf(s.set), api.KeyOf(s.ingress)}; !slices.Equal(affected, want) {
		t.Errorf("got the notes %v, want %v", affected, want)
	}
}

func TestAFailingNodeIsTheRootCauseOfItsPodsCrash(t *testing.T) {
	w := newWatched()
	node := w.objects[0].(*corev1.Node)
	node.Status.Conditions[0].Status = corev1.ConditionFalse
	w.says[api.KeyOf(node)] = why.Stuck(catalog.NodeNotReady, "is not ready")
	key := w.workload("app", inBackOff(""))
	s := w.serve(t)
	r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name})
	if err != nil || why.KeyOf(rootcause.Of(r)) != api.KeyOf(node) {
		t.Fatalf("got %v, %v; want the node as the root cause", r, err)
	}
	if found := checkProblems(t, s).Problems; len(found) != 1 || found[0].Object != api.KeyOf(node) || found[0].NextStep != r.NextStep {
		t.Errorf("got %+v, want only the node, with the next step %q", found, r.NextStep)
	}
}
