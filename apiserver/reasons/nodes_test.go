package reasons_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	registration "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/apiserver/reasons/rules"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// observationsByNode has the failures that each node measures and reports to "troupe why".
type observationsByNode map[string][]*messages.Observation

// observingPeer is another node's agent, whose actors are never queried.
type observingPeer struct {
	reasons.Agent
	found []*messages.Observation
}

func (p observingPeer) Close() error { return nil }

func (p observingPeer) ListObservations(context.Context, *messages.ListObservations, ...grpc.CallOption) (*messages.ObservationList, error) {
	return &messages.ObservationList{Observations: p.found}, nil
}

func hubOf(t *testing.T, objects ...api.Object) func() *journal.Hub {
	t.Helper()
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for _, o := range objects {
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
	return func() *journal.Hub { return journal.NewHub(state) }
}

// serveNodes returns the Server of node n1, whose actors report no problem. Actors are the agent's controllers.
func serveNodes(t *testing.T, leader string, observed observationsByNode, objects ...api.Object) *reasons.Server {
	t.Helper()
	return reasons.New(reasons.Deps{
		Node: "n1", Leader: func() string { return leader }, Hub: hubOf(t, objects...),
		Actor: func(context.Context, string, api.Key) (*messages.Reason, error) { return why.Done("is ready"), nil },
		Agent: func(node string) (reasons.Agent, error) { return observingPeer{found: observed[node]}, nil },
		Rules: rules.AgentRestarts(),
		Observers: func() []reasons.Observer {
			return []reasons.Observer{func(context.Context) ([]*messages.Observation, error) { return observed["n1"], nil }}
		},
	})
}

func workingNode(name string) *corev1.Node {
	return &corev1.Node{ObjectMeta: meta("", name), Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}}}
}

// problemSummary returns "OBJECT CODE" for each warning or error in the cluster.
func problemSummary(t *testing.T, s *reasons.Server) string {
	t.Helper()
	report, err := s.Problems(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, p := range report.Problems {
		all = append(all, p.Object.Name+" "+p.Code)
	}
	return strings.Join(all, ", ")
}

// The node has two pods that request 1 CPU each. A taint or a full node is explained, but is no problem. A cloud
// controller manager gets 5 minutes, and a /30 has an address for only one pod.
// An add-on's condition that is True is a failure, unless its name is positive, as StorageReady is.
func TestWhyANodeGetsNoPods(t *testing.T) {
	pod := func(name string) api.Object {
		requests := corev1.ResourceRequirements{Requests: corev1.ResourceList{"cpu": resource.MustParse("1")}}
		return &corev1.Pod{ObjectMeta: meta("team", name), Spec: corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Resources: requests}}}}
	}
	twoOf := func(name corev1.ResourceName) func(*corev1.Node) {
		return func(n *corev1.Node) { n.Status.Allocatable = corev1.ResourceList{name: resource.MustParse("2")} }
	}
	uninitialized := func(since time.Time) func(*corev1.Node) {
		return func(n *corev1.Node) {
			n.CreationTimestamp, n.Annotations = metav1.NewTime(since), map[string]string{"alpha.kubernetes.io/provided-node-ip": "10.0.0.1"}
			n.Spec.Taints = []corev1.Taint{{Key: "node.cloudprovider.kubernetes.io/uninitialized", Value: "true", Effect: "NoSchedule"}}
		}
	}
	condition := func(name corev1.NodeConditionType) func(*corev1.Node) {
		return func(n *corev1.Node) {
			n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: name, Status: corev1.ConditionTrue})
		}
	}
	for _, c := range []struct {
		change        func(*corev1.Node)
		text, problem string
	}{
		{func(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: "gpu", Effect: "NoSchedule"}} }, "taint gpu:NoSchedule excludes", ""},
		{uninitialized(time.Now()), "is waiting for its cloud controller manager", ""},
		{uninitialized(time.Now().Add(-time.Hour)), "must have the address 10.0.0.1", "n1 CloudNodeUninitialized"},
		{twoOf("pods"), "pod limit of 2 is reached", ""},
		{twoOf("cpu"), "requests for 2 of 2", ""},
		{func(n *corev1.Node) { n.Spec.PodCIDR = "10.244.0.0/30" }, "for 2 pods", "n1 PodAddressesExhausted"},
		{condition("KernelDeadlock"), "KernelDeadlock is True", "n1 ConditionFailed"},
		{condition("StorageReady"), "is ready", ""},
	} {
		n := workingNode("n1")
		c.change(n)
		s := serveNodes(t, "n1", nil, n, pod("a"), pod("b"))
		r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: "nodes", Name: "n1"})
		if got := problemSummary(t, s); err != nil || !strings.Contains(flatten(r), c.text) || got != c.problem {
			t.Errorf("%s: %v, %v, problems %q", c.text, r, err, got)
		}
	}
}

// The first three events are Troupe's own, and are history once the node works. An unknown warning still counts.
func TestOldWarningsOfARecoveredNode(t *testing.T) {
	for reason, want := range map[string]string{"HostServiceFailed": "", "ReplicaStale": "", "LeaderIsolated": "", "FromAnAddOn": "n1 WarningEvent"} {
		event := &corev1.Event{
			ObjectMeta: meta("default", "n1.1"), InvolvedObject: corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: "n1"},
			Type: corev1.EventTypeWarning, Reason: reason, Message: "it failed", LastTimestamp: metav1.Now(),
		}
		if got := problemSummary(t, serveNodes(t, "n1", nil, workingNode("n1"), event)); got != want {
			t.Errorf("%s: unexpected problems %q", reason, got)
		}
	}
}

// "12" means that n1 cannot reach n2. Each connected group of broken paths is attributed to the node with the most
// unreachable peers, and in a tie to the last by name. n5 does not exist.
func TestANetworkOutageIsOneProblem(t *testing.T) {
	for paths, want := range map[string]string{
		"12 21 23 32 24 42": "n2 PeerUnreachable",
		"13 14":             "n1 PeerUnreachable",
		"12 21":             "n2 PeerUnreachable",
		"12 13 14 23 24 34": "n4 PeerUnreachable",
		"12 34":             "n2 PeerUnreachable, n4 PeerUnreachable",
		"15":                "",
	} {
		observed := observationsByNode{}
		for path := range strings.FieldsSeq(paths) {
			from, to := "n"+path[:1], api.Key{Resource: "nodes", Name: "n" + path[1:]}
			observed[from] = append(observed[from], why.Observation(to, "", why.Of("the pod network", why.Stuck("PeerUnreachable", "fails"))))
		}
		s := serveNodes(t, "n1", observed, workingNode("n1"), workingNode("n2"), workingNode("n3"), workingNode("n4"))
		list, err := s.ListReasons(t.Context(), &messages.ListReasons{})
		if got := problemSummary(t, s); got != want || err != nil || (len(list.Reasons) == 0) != (want == "") {
			t.Errorf("%s: %q, want %q; the list is %v, %v", paths, got, want, list, err)
		}
	}
}

// The journal is the Raft datastore. It is the cluster's problem, unless the node that it refers to has one itself.
func TestAFullJournalBelongsToItsFailingNode(t *testing.T) {
	node := workingNode("n1")
	full := why.Observation(problem.Cluster, "", why.For(why.Of("the journal", why.Stuck("JournalFull", "is full")), why.Object(api.KeyOf(node))))
	disk := why.Observation(api.KeyOf(node), "", why.Of("its disk", why.Stuck("DataDiskFull", "is full")))
	for want, found := range map[string][]*messages.Observation{"cluster JournalFull": {full}, "n1 DataDiskFull": {full, disk}} {
		if got := problemSummary(t, serveNodes(t, "n1", observationsByNode{"n1": found}, node)); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// Scripts read the cluster's result in the JSON list, so it stays although the node has the same root cause.
func TestAFullJournalIsListedBesideItsNode(t *testing.T) {
	node := workingNode("n1")
	full := why.Observation(problem.Cluster, "", why.For(why.Of("the journal", why.Stuck("JournalFull", "rejects writes")), why.Object(api.KeyOf(node))))
	disk := why.Observation(api.KeyOf(node), "", why.Of("its disk", why.Stuck("NodePressure", "is full")))
	list, err := serveNodes(t, "n1", observationsByNode{"n1": {full, disk}}, node).ListReasons(t.Context(), &messages.ListReasons{})
	if err != nil || len(list.Reasons) != 2 {
		t.Fatalf("got %v, %v, want the cluster and the node", list, err)
	}
	if cluster := list.Reasons[0]; cluster.Code != "ClusterDegraded" || cluster.Causes[0].Code != "JournalFull" {
		t.Errorf("got %v, want ClusterDegraded with the cause JournalFull", cluster)
	}
}

func TestWhyNodeDoesNotRecommendItself(t *testing.T) {
	node := workingNode("n1")
	disk := why.Observation(api.KeyOf(node), "", why.Of("its disk", why.Stuck("DataDiskFull", "is full")))
	s := serveNodes(t, "n1", observationsByNode{"n1": {disk}}, node)
	const command = "troupe why node n1"
	if r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: "nodes", Name: "n1"}); err != nil || strings.Contains(r.String(), command) {
		t.Errorf("got %v, %v, want no %q", r, err, command)
	}
	if list, err := s.ListReasons(t.Context(), &messages.ListReasons{}); err != nil || !strings.Contains(list.String(), command) {
		t.Errorf("got %v, %v, want %q in the list", list, err, command)
	}
}

func TestAWebhookWithoutEndpoints(t *testing.T) {
	for _, c := range []struct {
		policy        registration.FailurePolicyType
		service       string
		port          int32
		text, problem string
	}{
		{registration.Fail, "absent", 443, "team/absent does not exist", "guard WebhookUnavailable"},
		{registration.Fail, "hook", 8443, "has no port 8443", "guard WebhookUnavailable"},
		{registration.Fail, "hook", 443, "has no ready endpoint", "guard WebhookUnavailable"},
		{registration.Ignore, "absent", 443, "no known problem", ""},
	} {
		s := serveNodes(t, "n1", nil,
			&corev1.Service{ObjectMeta: meta("team", "hook"), Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 443, Protocol: corev1.ProtocolTCP}}}},
			&registration.MutatingWebhookConfiguration{ObjectMeta: meta("", "guard"), Webhooks: []registration.MutatingWebhook{{
				Name: "guard.example", FailurePolicy: &c.policy, Rules: make([]registration.RuleWithOperations, 1),
				ClientConfig: registration.WebhookClientConfig{Service: &registration.ServiceReference{Namespace: "team", Name: c.service, Port: &c.port}},
			}}})
		r, err := s.GetReason(t.Context(), &messages.GetReason{Name: "cluster"})
		if got := problemSummary(t, s); err != nil || !strings.Contains(flatten(r), c.text) || got != c.problem {
			t.Errorf("%s: %v, %v, problems %q", c.text, r, err, got)
		}
	}
}

func TestAClusterWithoutALeader(t *testing.T) {
	s := serveNodes(t, "", nil, workingNode("n1"))
	if r, err := s.GetReason(t.Context(), &messages.GetReason{Name: "cluster"}); err != nil || !strings.Contains(flatten(r), "has no leader") {
		t.Errorf("got %v, %v; want a report of the missing leader", r, err)
	}
	if list, err := s.ListReasons(t.Context(), &messages.ListReasons{}); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("got %v, %v; want FailedPrecondition", list, err)
	}
}

func TestAPanicInAQueryFailsOnlyTheCheck(t *testing.T) {
	s := reasons.New(reasons.Deps{
		Node: "n1", Leader: func() string { return "n1" }, Hub: hubOf(t, workingNode("n1")),
		Actor:     func(context.Context, string, api.Key) (*messages.Reason, error) { return why.Done("is ready"), nil },
		Observers: func() []reasons.Observer { panic("a bug") },
	})
	if _, err := s.Problems(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "a bug") {
		t.Errorf("got %v, want the panic as an error", err)
	}
}
