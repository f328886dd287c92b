package reasons_test

import (
	"context"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/apiserver/reasons/rules"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

func meta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(namespace + name), Labels: map[string]string{"app": name}}
}

// serve returns a Server for the user ann, who can get and list resources in the namespace team. Actors respond with
// says, by object name, and otherwise report no problem. The Server implements "troupe why", and actors are the
// controllers that it queries. A reason is Done, Waiting or Stuck; why.For adds its causes, and why.Object refers to
// another object's reason.
func serve(t *testing.T, resources []string, says map[string]*messages.Reason, objects ...api.Object) *reasons.Server {
	t.Helper()
	objects = append(objects,
		&corev1.Namespace{ObjectMeta: meta("", "team")},
		&rbacv1.Role{ObjectMeta: meta("team", "ann"), Rules: []rbacv1.PolicyRule{{Verbs: []string{"get", "list"}, APIGroups: []string{"*"}, Resources: resources}}},
		&rbacv1.RoleBinding{ObjectMeta: meta("team", "ann"), RoleRef: rbacv1.RoleRef{Kind: "Role", Name: "ann"}, Subjects: []rbacv1.Subject{{Kind: "User", Name: "ann"}}},
	)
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
	hub := journal.NewHub(state)
	return reasons.New(reasons.Deps{
		Rules: slices.Concat(rules.Ingress(), rules.HTTPS(), rules.ScaleToZero(), rules.CNIPlugins()),
		Node:  "n1", Leader: func() string { return "n1" }, Hub: func() *journal.Hub { return hub }, Domain: "cluster.local",
		Actor: func(_ context.Context, path string, about api.Key) (*messages.Reason, error) {
			if !strings.HasPrefix(path, "control/") {
				return nil, supervise.ErrUnknown
			}
			if r := says[about.Name]; r != nil {
				return r, nil
			}
			return why.Done("is ready"), nil
		},
		Activity: func(_ context.Context, m *messages.GetPodActivity) (*messages.PodActivity, error) {
			if m.Name != "dialer" {
				return nil, nil
			}
			return dialerActivity, nil
		},
		Viewer: func(ctx context.Context) *rights.Viewer {
			return rights.New(rights.Config{Objects: hub}).Viewer(ctx, &user.DefaultInfo{Name: "ann"})
		},
		Listeners: func(_ context.Context, container string) (tcp, udp []netip.AddrPort, err error) {
			if strings.Contains(container, "ipv4-only") {
				return []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:8080")}, nil, nil
			}
			return []netip.AddrPort{netip.MustParseAddrPort("[::]:8080")}, nil, nil
		},
	})
}

func flatten(r *messages.Reason) string {
	text := r.Subject + " " + r.Text
	for _, c := range r.Causes {
		text += " | " + flatten(c)
	}
	return text
}

func TestAUserSeesOnlyWhatTheirRolesAllow(t *testing.T) {
	node, foreign := api.Key{Resource: "nodes", Name: "n2"}, api.Key{Resource: "pods", Namespace: "other", Name: "payroll"}
	for _, c := range []struct {
		name, resource string
		can            []string
		says           *messages.Reason
		want           string
	}{
		{"a node", "pods", []string{"*"}, why.For(why.Stuck("Test", "waits"), why.Object(node)), "pod x waits | a node is a cause, but you do not have permission to read it"},
		{"a pod of another namespace", "pods", []string{"*"}, why.For(why.Stuck("Test", "waits"), why.Object(foreign)), "pod x waits | a pod is a cause, but you do not have permission to read it"},
		{"a log line with pods/log", "pods", []string{"pods", "pods/log"}, why.Stuck("Test", "crashed%s", phrase.LastOutput("key")), "pod x crashed; last output: key"},
		{"a log line without pods/log", "pods", []string{"pods"}, why.For(why.Stuck("Test", "waits"), why.Of("container c", why.Stuck("Test", "crashed%s", phrase.LastOutput("key")))), "pod x waits | container c crashed"},
		{"advice", "pods", []string{"*"}, why.Stuck("Test", "waits: run %s, then %s", phrase.AdminCommand("troupe taint nodes n2 a"), phrase.AdminCommand("troupe volume failover x")), `pod x waits: run "troupe taint nodes n2 a" (needs an administrator), then "troupe volume failover x" (needs an administrator)`},
		{"a conflict", "services", []string{"*"}, why.Stuck("Test", "conflicts with %s and %s on 80/TCP", foreign, api.Key{Resource: "services", Namespace: "team", Name: "x"}), "service x conflicts with (in another namespace) and team/x on 80/TCP"},
		{"a shared actor's failure", "pods", []string{"*"}, why.Stuck("Test", "is managed by %s", phrase.Admin("the actor a, which failed (payroll)", "a component that is failing or not responding: ask an administrator")), "pod x is managed by a component that is failing or not responding: ask an administrator"},
	} {
		says := map[string]*messages.Reason{"x": c.says, "n2": why.Stuck("Test", "is down"), "payroll": why.Stuck("Test", "is down")}
		s := serve(t, c.can, says, &corev1.Pod{ObjectMeta: meta("team", "x")}, &corev1.Service{ObjectMeta: meta("team", "x")}, &corev1.Pod{ObjectMeta: meta("other", "payroll")})
		r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: c.resource, Namespace: "team", Name: "x"})
		if err != nil || flatten(r) != c.want {
			t.Errorf("%s: %v, %v; want %s", c.name, r, err, c.want)
		} else if summary := rootcause.Text(r); strings.Contains(summary, "permission") {
			t.Errorf("%s: the summary explains nothing: %s", c.name, summary)
		}
	}
}

func TestADenialDoesNotRevealWhetherAnObjectExists(t *testing.T) {
	s := serve(t, []string{"*"}, nil, &corev1.Pod{ObjectMeta: meta("other", "payroll")})
	for _, name := range []string{"payroll", "absent"} {
		if _, err := s.GetReason(t.Context(), &messages.GetReason{Resource: "pods", Namespace: "other", Name: name}); status.Code(err) != codes.PermissionDenied {
			t.Errorf("%s: got %v, want PermissionDenied", name, err)
		}
	}
}

// A healthy object's warning counts for 10 minutes, or until its source reports a Normal event.
func TestWarningsCountUntilTheyAreOutdated(t *testing.T) {
	set := &appsv1.StatefulSet{ObjectMeta: meta("team", "db"), Spec: appsv1.StatefulSetSpec{Replicas: ptr.To[int32](0)}}
	event := func(kind string, age time.Duration) api.Object {
		return &corev1.Event{
			ObjectMeta: meta("team", "db."+strings.ToLower(kind)), Type: kind, Reason: "Create", Message: "no quota", LastTimestamp: metav1.NewTime(time.Now().Add(-age)),
			InvolvedObject: corev1.ObjectReference{APIVersion: "apps/v1", Kind: "StatefulSet", Namespace: "team", Name: "db", UID: set.UID},
		}
	}
	for _, c := range []struct {
		name   string
		can    []string
		events []api.Object
		listed bool
	}{
		{"recent", []string{"*"}, []api.Object{event("Warning", time.Minute), event("Normal", 2*time.Minute)}, true},
		{"old", []string{"*"}, []api.Object{event("Warning", 30*time.Minute)}, false},
		{"followed by a success", []string{"*"}, []api.Object{event("Warning", 2*time.Minute), event("Normal", time.Minute)}, false},
		{"without permission for events", []string{"pods", "statefulsets"}, []api.Object{event("Warning", time.Minute)}, false},
	} {
		list, err := serve(t, c.can, nil, append(c.events, set)...).ListReasons(t.Context(), &messages.ListReasons{Namespace: "team"})
		if err != nil || (len(list.Reasons) == 1 && strings.Contains(flatten(list.Reasons[0]), "no quota")) != c.listed {
			t.Errorf("%s: unexpected list %v, %v", c.name, list, err)
		}
	}
}

func TestAnOperatorsObjectsAreListed(t *testing.T) {
	database := &api.Custom{Resource: "databases.example.com", Unstructured: unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "example.com/v1", "kind": "Database", "metadata": map[string]any{"namespace": "team", "name": "db", "uid": "db"},
		"status": map[string]any{"conditions": []any{map[string]any{"type": "Ready", "status": "False", "message": "no primary"}}},
	}}}
	pod := &corev1.Pod{ObjectMeta: meta("team", "db-0")}
	pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(database, database.GroupVersionKind())}
	list, err := serve(t, []string{"*"}, map[string]*messages.Reason{"db-0": why.Stuck("Test", "is Pending")}, database, pod).ListReasons(t.Context(), &messages.ListReasons{})
	got := ""
	for _, r := range list.GetReasons() {
		got += flatten(r) + "\n"
	}
	if err != nil || !strings.Contains(got, "db has the condition Ready=False: no primary") || !strings.Contains(got, "pod db-0 is Pending") {
		t.Errorf("want db and its pod in the list, got %s%v", got, err)
	}
}

// The list has 50 rows, and More counts the omitted objects. The 60 restarted pods must share one row.
func TestThePodsOfOneWorkloadDoNotFillTheList(t *testing.T) {
	set := &appsv1.StatefulSet{ObjectMeta: meta("team", "db"), Spec: appsv1.StatefulSetSpec{Replicas: ptr.To[int32](0)}}
	objects := []api.Object{set}
	for i := range 60 {
		pod := &corev1.Pod{ObjectMeta: meta("team", "db-"+strconv.Itoa(i))}
		pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("StatefulSet"))}
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{{LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 1, FinishedAt: metav1.Now()}}}}
		objects = append(objects, pod)
	}
	list, err := serve(t, []string{"*"}, nil, objects...).ListReasons(t.Context(), &messages.ListReasons{})
	if err != nil || len(list.Reasons) != 1 || list.More != 0 {
		t.Errorf("got %v, %v; want exactly one reason", list, err)
	}
}

func TestAUsersConcurrentCallsAreLimited(t *testing.T) {
	judge := rights.New(rights.Config{})
	begin := func(name string) (func(), error) {
		return judge.Viewer(t.Context(), &user.DefaultInfo{Name: name}).BeginCall()
	}
	var end func()
	for range rights.MaxCalls {
		var err error
		if end, err = begin("ann"); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := begin("ann"); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("past the limit: %v", err)
	}
	if _, err := begin("bob"); err != nil {
		t.Errorf("another user: %v", err)
	}
	end()
	if _, err := begin("ann"); err != nil {
		t.Errorf("after a call has ended: %v", err)
	}
}

// The client, 10.0.0.1, connects to port 80 of the Service, which leads to the pod's port 8080, named http. meta labels
// each pod and namespace with app=NAME.
func TestConnectionsFollowNetworkPolicies(t *testing.T) {
	running := func(name, address string) *corev1.Pod {
		return &corev1.Pod{
			ObjectMeta: meta("team", name),
			Spec:       corev1.PodSpec{NodeName: "n1", DNSPolicy: corev1.DNSClusterFirst, Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080, Protocol: "TCP"}}}}},
			Status:     corev1.PodStatus{PodIP: address, ContainerStatuses: []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}},
		}
	}
	service := &corev1.Service{ObjectMeta: meta("team", "web"), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.5", Ports: []corev1.ServicePort{{Port: 80, Protocol: "TCP"}}}}
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta: meta("team", "web"), Ports: []discoveryv1.EndpointPort{{Port: ptr.To[int32](8080)}},
		Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"10.0.0.2"}, TargetRef: &corev1.ObjectReference{Kind: "Pod", Name: "web"}}},
	}
	slice.Labels[discoveryv1.LabelServiceName] = "web"
	app := func(name string) *metav1.LabelSelector {
		return &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}
	}
	type (
		rule  = networkingv1.NetworkPolicyIngressRule
		peers = []networkingv1.NetworkPolicyPeer
		ports = []networkingv1.NetworkPolicyPort
	)
	for _, c := range []struct {
		name    string
		rule    rule
		allowed bool
	}{
		{"everything", rule{}, true},
		{"the client", rule{From: peers{{PodSelector: app("client")}}}, true},
		{"another pod", rule{From: peers{{PodSelector: app("other")}}}, false},
		{"the namespace", rule{From: peers{{NamespaceSelector: app("team")}}}, true},
		{"the client's labels in another namespace", rule{From: peers{{NamespaceSelector: app("other"), PodSelector: app("client")}}}, false},
		{"a block", rule{From: peers{{IPBlock: &networkingv1.IPBlock{CIDR: "10.0.0.0/8"}}}}, true},
		{"a block's exception", rule{From: peers{{IPBlock: &networkingv1.IPBlock{CIDR: "10.0.0.0/8", Except: []string{"10.0.0.0/24"}}}}}, false},
		{"the Service's port instead of the pod's", rule{Ports: ports{{Port: ptr.To(intstr.FromInt32(80))}}}, false},
		{"a port range", rule{Ports: ports{{Port: ptr.To(intstr.FromInt32(8000)), EndPort: ptr.To[int32](9000)}}}, true},
		{"a port name", rule{Ports: ports{{Port: ptr.To(intstr.FromString("http"))}}}, true},
		{"another protocol", rule{Ports: ports{{Protocol: ptr.To(corev1.ProtocolUDP)}}}, false},
	} {
		policy := &networkingv1.NetworkPolicy{ObjectMeta: meta("team", "p"), Spec: networkingv1.NetworkPolicySpec{
			PodSelector: *app("web"), PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}, Ingress: []rule{c.rule},
		}}
		s := serve(t, []string{"*"}, nil, running("client", "10.0.0.1"), running("web", "10.0.0.2"), service, slice, policy)
		check, err := s.CheckConnection(t.Context(), &messages.CheckConnection{Namespace: "team", Pod: "client", Host: "web.team.svc", Port: "80"})
		if err != nil {
			t.Fatal(err)
		}
		last := check.Steps[len(check.Steps)-1]
		if passed := last.State == messages.ReasonState_REASON_STATE_DONE; passed != c.allowed || !passed && last.Name != "ingress policy" {
			t.Errorf("a rule that allows %s: the last step is %v", c.name, last)
		}
	}
}
