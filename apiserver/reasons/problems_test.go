package reasons_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"google.golang.org/protobuf/proto"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/apiserver/reasons/rules"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// watched is a cluster whose leader n1 is checked for problems. Pods listen on port 8080. A problem is an object to
// repair, with the others that it affects. Actors are the agent's controllers, and observer returns the failures that
// the node measures.
type watched struct {
	objects  []api.Object
	says     map[api.Key]*messages.Reason // what actors report; otherwise no problem
	observer reasons.Observer
	activity map[string]*messages.PodActivity  // by pod name
	log      string                            // of every container
	changes  map[string][]*messages.PastChange // by object name

	portsClosed bool // pods listen on no port
}

func newWatched() *watched {
	w := &watched{says: map[api.Key]*messages.Reason{}, observer: func(context.Context) ([]*messages.Observation, error) { return nil, nil }}
	w.activity = map[string]*messages.PodActivity{}
	w.node("n1", corev1.ConditionTrue)
	return w
}

func (w *watched) node(name string, ready corev1.ConditionStatus) api.Key {
	n := &corev1.Node{ObjectMeta: meta("", name), Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}}}
	w.objects = append(w.objects, n)
	return api.KeyOf(n)
}

func (w *watched) pod(name string) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: meta("team", name), Spec: corev1.PodSpec{NodeName: "n1", DNSPolicy: corev1.DNSClusterFirst, Containers: []corev1.Container{{Name: "c"}}},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: fmt.Sprintf("10.244.%d.%d", len(w.objects)/200, 2+len(w.objects)%200),
			Conditions:        []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
			ContainerStatuses: []corev1.ContainerStatus{{Name: "c", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}},
		},
	}
	w.objects = append(w.objects, p)
	return p
}

func setController(p *corev1.Pod, owner api.Object, kind string) {
	p.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(owner, appsv1.SchemeGroupVersion.WithKind(kind))}
	if kind == "Job" {
		p.OwnerReferences[0].APIVersion = "batch/v1"
	}
}

// workload adds a ReplicaSet whose only pod is not ready for a reason.
func (w *watched) workload(name string, reason *messages.Reason) api.Key {
	set := &appsv1.ReplicaSet{ObjectMeta: meta("team", name), Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(1))}}
	p := w.pod(name + "-x")
	setController(p, set, "ReplicaSet")
	p.CreationTimestamp = metav1.Now()
	p.Status.Conditions[0] = corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse, LastTransitionTime: metav1.Now()}
	w.objects = append(w.objects, set)
	w.says[api.KeyOf(set)], w.says[api.KeyOf(p)] = why.For(why.Waiting("PodsNotReady", "lacks a pod"), why.Object(api.KeyOf(p))), reason
	return api.KeyOf(set)
}

// service adds a Service with port 80, and its pod.
func (w *watched) service(name string, targetPort int32) {
	p := w.pod(name)
	svc := &corev1.Service{ObjectMeta: meta("team", name), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.9", Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolTCP}}}}
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta: meta("team", name), Ports: []discoveryv1.EndpointPort{{Port: &targetPort}},
		Endpoints: []discoveryv1.Endpoint{{Addresses: []string{p.Status.PodIP}, TargetRef: &corev1.ObjectReference{Kind: "Pod", Name: name}}},
	}
	slice.Labels[discoveryv1.LabelServiceName] = name
	w.objects = append(w.objects, svc, slice)
}

func (w *watched) serve(t *testing.T) *reasons.Server {
	t.Helper()
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for _, o := range w.objects {
		value, err := api.Encode(o)
		if err != nil {
			t.Fatal(err)
		}
		e.Changes = append(e.Changes, journal.Change{Key: api.KeyOf(o), Value: value, Index: api.Indexes(o)})
	}
	state, err := journal.NewState(api.Decode).Apply(1, e)
	if err != nil {
		t.Fatal(err)
	}
	hub := journal.NewHub(state)
	return reasons.New(reasons.Deps{
		Node: "n1", Leader: func() string { return "n1" }, Hub: func() *journal.Hub { return hub }, Domain: "cluster.local", Rules: rules.Ingress(),
		Log: func(context.Context, view.LogQuery) string { return w.log },
		Changes: func(_ context.Context, m *messages.ListChanges) (*messages.ChangeList, error) {
			isLater := func(c *messages.PastChange) bool { return m.Until != nil && c.Time.AsTime().After(m.Until.AsTime()) }
			return &messages.ChangeList{Changes: slices.DeleteFunc(slices.Clone(w.changes[m.Key.Name]), isLater)}, nil
		},
		Activity: func(_ context.Context, m *messages.GetPodActivity) (*messages.PodActivity, error) {
			return w.activity[m.Name], nil
		},
		Observers: func() []reasons.Observer { return []reasons.Observer{w.observer} },
		Actor: func(_ context.Context, path string, about api.Key) (*messages.Reason, error) {
			if !strings.HasPrefix(path, "control/") {
				return nil, supervise.ErrUnknown
			}
			if r := w.says[about]; r != nil {
				return proto.CloneOf(r), nil
			}
			return why.Done("is ready"), nil
		},
		Listeners: func(context.Context, string) (tcp, udp []netip.AddrPort, err error) {
			if w.portsClosed {
				return nil, nil, nil
			}
			return []netip.AddrPort{netip.MustParseAddrPort("[::]:8080")}, nil, nil
		},
	})
}

// checkProblems runs the leader's periodic check once. known are the objects of earlier problems. The report lists one
// as Undecided if its problem is not known to be over.
func checkProblems(t *testing.T, s *reasons.Server, known ...api.Key) problem.Report {
	t.Helper()
	report, err := s.Problems(t.Context(), known)
	if err != nil {
		t.Fatal(err)
	}
	return report
}

// Problems are sent out as notifications, so their text omits the log line "secret".
func TestProblemsAreGroupedByCause(t *testing.T) {
	w := newWatched()
	lost := w.node("n2", corev1.ConditionUnknown)
	w.says[lost] = why.Stuck("NodeUnreachable", "is unreachable")
	var displaced api.Key
	for i := range 50 {
		displaced = w.workload(fmt.Sprint("app", i), why.For(why.Stuck("NodeUnreachable", "is on n2"), why.Object(lost)))
	}
	crashing := w.workload("crash", why.For(why.Waiting("NotReady", "is not ready"), why.Of("container c", why.Stuck(catalog.CrashLoopBackOff, "has exited%s", phrase.LastOutput("secret")))))
	starting, healthy := w.workload("new", why.Waiting("Starting", "is starting")), api.KeyOf(w.pod("fine"))
	s := w.serve(t)
	report := checkProblems(t, s, displaced, starting, healthy, api.Key{Resource: "nodes", Name: "deleted"})
	if len(report.Problems) != 2 {
		t.Fatalf("got %+v, want one problem for the node and one for the crash", report.Problems)
	}
	if p := report.Problems[0]; p.Object != lost || len(p.Affected) != 50 || p.Text != "node n2 is unreachable" {
		t.Errorf("the node's problem is %+v", p)
	}
	if p := report.Problems[1]; p.Object != crashing || p.Text != "container c has exited" || p.NextStep == "" {
		t.Errorf("the workload's problem is %+v", p)
	}
	if u := report.Undecided; len(u) != 2 || !u[displaced] || !u[starting] {
		t.Errorf("undecided: %v; want only the workloads without a ready pod", u)
	}
	// Besides the two problems, warnings and errors each have a series that always exists.
	if n := testutil.CollectAndCount(s.Metrics(), "troupe_problems"); n != 4 {
		t.Errorf("%d series, want one for each problem and each severity", n)
	}
}

func TestAFailedMeasurementIsNoRecovery(t *testing.T) {
	for name, observer := range map[string]reasons.Observer{
		"error": func(context.Context) ([]*messages.Observation, error) { return nil, errors.New("timeout") },
		"panic": func(context.Context) ([]*messages.Observation, error) { panic("bug") },
	} {
		w := newWatched()
		key := api.KeyOf(w.pod("app"))
		w.observer = observer
		s := w.serve(t)
		list, err := s.ListReasons(t.Context(), &messages.ListReasons{})
		if !checkProblems(t, s, key).Undecided[key] || list.GetUnobservedNodes() != 1 {
			t.Errorf("after an observer's %s, the pod counts as healthy: %v, %v", name, list, err)
		}
	}
}

// The observation with another UID is about an earlier pod, and is ignored. Each one about the cluster is a problem of
// its own.
func TestObservationsMakeProblemsOfReadyObjects(t *testing.T) {
	w := newWatched()
	app, replaced := w.pod("app"), w.pod("replaced")
	w.observer = func(context.Context) ([]*messages.Observation, error) {
		return []*messages.Observation{
			why.Observation(api.KeyOf(app), app.UID, why.Of("container c", why.Stuck("Test", "fails"))),
			why.Observation(api.KeyOf(replaced), "earlier", why.Of("container c", why.Stuck("Test", "fails"))),
			why.Observation(problem.Cluster, "", why.Of("a", why.Stuck("Test", "fails"))),
			why.Observation(problem.Cluster, "", why.Of("b", why.Stuck("Test", "fails"))),
		}, nil
	}
	var ids []string
	for _, p := range checkProblems(t, w.serve(t)).Problems {
		ids = append(ids, p.ID)
	}
	if got, want := strings.Join(ids, " "), "cluster/a cluster/b pods/team/app"; got != want {
		t.Errorf("problems: %s; want %s", got, want)
	}
}

// A check examines 25 Services that seem healthy, so the third has reached all 71. Later checks must keep the problem.
func TestServicesTakeTurnsAndKeepTheirProblems(t *testing.T) {
	w := newWatched()
	for i := range 70 {
		w.service(fmt.Sprint("app", i), 8080)
	}
	w.service("wrong", 3000)
	w.dial(w.pod("a-client"), "wrong", "10.96.0.99:80", messages.ConnectionResult_CONNECTION_RESULT_REFUSED, time.Now())
	s := w.serve(t)
	checkProblems(t, s)
	checkProblems(t, s)
	for range 4 {
		if found := checkProblems(t, s).Problems; len(found) != 1 || found[0].Code != "NotListening" {
			t.Fatalf("got %+v, want the wrong targetPort", found)
		}
	}
}

// The Service api has only port 80, and elsewhere is not a Service. With hostNetwork, ClusterFirst uses the host's DNS.
// hintsOf (hints_test.go) returns the codes of the namespace's informational findings.
func TestAPodThatCannotConnectToItsService(t *testing.T) {
	for _, c := range []struct {
		url, want           string
		hostNetwork, denied bool
	}{
		{url: "http://api"},
		{url: "http://elsewhere:8080", denied: true},
		{url: "http://api.team:8080", want: "PortNotFound"},
		{url: "http://api", hostNetwork: true, want: "ClusterDNSBypassed"},
		{url: "http://api", denied: true, want: "EgressDenied"},
	} {
		w := newWatched()
		w.service("api", 8080)
		client := w.pod("client")
		client.Spec.HostNetwork, client.Spec.Containers[0].Env = c.hostNetwork, []corev1.EnvVar{{Name: "URL", Value: c.url}}
		if c.denied {
			w.objects = append(w.objects, &networkingv1.NetworkPolicy{ObjectMeta: meta("team", "deny"), Spec: networkingv1.NetworkPolicySpec{PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeEgress}}})
		}
		if got := hintsOf(t, w); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestAWarningOfAnotherObjectDoesNotStandForAnOutage(t *testing.T) {
	w := newWatched()
	other := api.KeyOf(w.pod("other"))
	w.says[other] = why.Warn(why.Stuck("Minor", "is degraded"))
	app := w.workload("app", why.For(why.Stuck("Outage", "is down"), why.Object(other)))
	found := checkProblems(t, w.serve(t)).Problems
	if len(found) != 2 || found[0].Object != app || found[0].Code != "Outage" || found[1].Severity != messages.Severity_SEVERITY_WARNING {
		t.Errorf("got %+v, want the outage and the warning", found)
	}
}

// An outage has its own ID, so that an earlier, lesser problem of the node does not hide it.
func TestANodesOutageDiffersFromItsOtherProblems(t *testing.T) {
	ids := map[string]bool{}
	for _, ready := range []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionUnknown} {
		w := newWatched()
		node := w.node("n2", ready)
		w.says[node] = why.Stuck("Test", "fails")
		report := checkProblems(t, w.serve(t), node)
		if ids[report.Problems[0].ID] = true; report.Undecided[node] == (ready == corev1.ConditionTrue) {
			t.Errorf("with Ready=%s, undecided is %v", ready, report.Undecided)
		}
	}
	if len(ids) != 2 {
		t.Errorf("both have the same ID: %v", ids)
	}
}

func TestAProblemOmitsTheExpandedCommand(t *testing.T) {
	w := newWatched()
	p := w.pod("app")
	p.Spec.Containers[0].Command, p.Status.Phase = []string{"redis-server --requirepass $(PASSWORD)"}, corev1.PodFailed
	p.Status.ContainerStatuses[0].State = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{
		ExitCode: 128, Reason: "StartError", Message: `exec: "redis-server --requirepass s3cret": executable file not found in $PATH`,
	}}
	if found := checkProblems(t, w.serve(t)).Problems; len(found) != 1 || strings.Contains(found[0].Text, "s3cret") {
		t.Errorf("got %+v", found)
	}
}
