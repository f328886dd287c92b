package dashboard_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/dashboard"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/apiserver/reasons/rules"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// world is a fake cluster with a dashboard. hub holds its objects. Actors are the components of a node's agent, and
// "troupe why" queries them for the reason of an object's state.
type world struct {
	t       testing.TB
	hub     *journal.Hub
	now     time.Time
	usage   map[string]*pod.Usage
	actors  map[string][]*messages.Actor   // by node
	past    map[string]*messages.UsagePast // by node, or a pod's UID
	why     map[string]*messages.Reason    // by key
	changes []*messages.PastChange         // newest first
	spans   []*messages.Span
	volumes []*messages.VolumeSummary
	logs    map[string]string // by POD/CONTAINER, with "/previous" or "/deleted" appended for those logs
	mu      sync.Mutex        // of logs and actors, while a browser reads them
	reasons *reasons.Server
	page    *dashboard.Page

	down string // a node that lists no actors

	activity *messages.PodActivity // of every pod; nil: the node measures none
}

func newWorld(t testing.TB) *world {
	t.Helper()
	w := &world{t: t, hub: journal.NewHub(journal.NewState(api.Decode)), now: time.Now(), usage: map[string]*pod.Usage{}, actors: map[string][]*messages.Actor{}, past: map[string]*messages.UsagePast{}, why: map[string]*messages.Reason{}, logs: map[string]string{}}
	judge := rights.New(rights.Config{Objects: w.hub})
	viewer := func(ctx context.Context) *rights.Viewer { return judge.Viewer(ctx, userOf(ctx)) }
	w.reasons = reasons.New(reasons.Deps{
		Rules: slices.Concat(rules.Ingress(), rules.HTTPS(), rules.ScaleToZero()),
		Node:  "n1", Leader: func() string { return "n1" }, Hub: func() *journal.Hub { return w.hub }, Actor: w.askActor, Viewer: viewer,
		Log: func(_ context.Context, q view.LogQuery) string {
			w.mu.Lock()
			defer w.mu.Unlock()
			var log strings.Builder
			for line := range strings.Lines(w.logs[q.Pod.Name+"/"+q.Container]) {
				log.WriteString(w.now.Add(-2*time.Minute).Format(time.RFC3339Nano) + " " + line)
			}
			return log.String()
		},
		Activity: func(context.Context, *messages.GetPodActivity) (*messages.PodActivity, error) {
			if w.activity == nil {
				return nil, errors.ErrUnsupported
			}
			return w.activity, nil
		},
		Listeners: func(context.Context, string) (tcp, udp []netip.AddrPort, err error) {
			return []netip.AddrPort{netip.MustParseAddrPort("[::]:80")}, nil, nil
		},
	})
	l := bufconn.Listen(1 << 20)
	served := grpc.NewServer()
	messages.RegisterAgentServer(served, agents{w: w})
	messages.RegisterUsagesServer(served, agents{w: w})
	messages.RegisterWhyServer(served, w.reasons)
	messages.RegisterInspectionServer(served, agents{w: w})
	messages.RegisterImagesServer(served, agents{w: w})
	messages.RegisterHistoryServer(served, agents{w: w})
	go func() { _ = served.Serve(l) }()
	calls, err := grpc.NewClient("passthrough:///a", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return l.Dial() }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = calls.Close()
		served.Stop()
	})
	w.page = dashboard.New(dashboard.Config{
		Allowed: func(ctx context.Context) *apierrors.StatusError {
			return judge.Everything(ctx, userOf(ctx))
		},
		Viewer: viewer, Explain: w.reasons.Explain, App: w.reasons.App, PodLog: w.podLog,
		Hub: w.hub, Node: "n1", Leader: func() string { return "n1" }, Calls: calls, Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Disk: func(_ context.Context, node string) (container.Disk, error) {
			if w.usage[node] == nil {
				return container.Disk{}, errors.New("connection refused")
			}
			return container.Disk{Size: 80 << 30, Free: 20 << 30}, nil
		},
		Usage: func(_ context.Context, nodes []string) (map[string]*pod.Usage, error) {
			all := map[string]*pod.Usage{}
			for _, n := range nodes {
				if u := w.usage[n]; u != nil {
					all[n] = u
				}
			}
			return all, nil
		},
	})
	return w
}

// agents fakes the agents of all nodes.
type agents struct {
	messages.UnimplementedAgentServer
	messages.UnimplementedUsagesServer
	messages.UnimplementedInspectionServer
	messages.UnimplementedImagesServer
	messages.UnimplementedHistoryServer
	w *world
}

// ListActors implements [messages.AgentServer].
func (a agents) ListActors(ctx context.Context, q *messages.ListActors) (*messages.ActorList, error) {
	m, _ := metadata.FromIncomingContext(ctx)
	node := strings.Join(m.Get("troupe-node"), "")
	if node == a.w.down {
		return nil, errors.New("connection refused")
	}
	a.w.mu.Lock()
	defer a.w.mu.Unlock()
	prefix := strings.TrimSuffix(q.Match, "**")
	omitted := func(a *messages.Actor) bool { return !strings.HasPrefix(a.Path, prefix) }
	return &messages.ActorList{Actors: slices.DeleteFunc(slices.Clone(a.w.actors[node]), omitted)}, nil
}

// GetUsagePast implements [messages.UsagesServer].
func (a agents) GetUsagePast(ctx context.Context, m *messages.GetUsagePast) (*messages.UsagePast, error) {
	to, _ := metadata.FromIncomingContext(ctx)
	if past := a.w.past[cmp.Or(m.PodUid, strings.Join(to.Get("troupe-node"), ""))]; past != nil {
		return past, nil
	}
	return &messages.UsagePast{}, nil
}

// ListConnections implements [messages.UsagesServer]. Each node reports 7 connections in 10 s.
func (agents) ListConnections(_ context.Context, m *messages.ListConnections) (*messages.ConnectionsList, error) {
	l := &messages.ConnectionsList{}
	for _, name := range m.Services {
		l.Services = append(l.Services, &messages.Connections{Service: name, Opened: 7, Over: durationpb.New(10 * time.Second)})
	}
	return l, nil
}

// ListVolumes implements [messages.InspectionServer].
func (a agents) ListVolumes(context.Context, *messages.ListVolumes) (*messages.VolumeList, error) {
	return &messages.VolumeList{Volumes: a.w.volumes}, nil
}

// userOf returns the user of a request or of an impersonated call. Any other call is an administrator's.
func userOf(ctx context.Context) user.Info {
	if who, ok := request.UserFrom(ctx); ok {
		return who
	}
	if m, _ := metadata.FromIncomingContext(ctx); len(m.Get("impersonate-user")) > 0 {
		return &user.DefaultInfo{Name: m.Get("impersonate-user")[0], Groups: m.Get("impersonate-group")}
	}
	return admin
}

// askActor stands in for the actors behind "why". An object without an entry in w.why is stuck if
// a container of it waits, and a Deployment waits for its unready pods.
func (w *world) askActor(_ context.Context, _ string, about api.Key) (*messages.Reason, error) {
	if r := w.why[about.String()]; r != nil {
		return proto.CloneOf(r), nil
	}
	switch o := reconcile.Lookup(w.hub)(about).(type) {
	case *corev1.Pod:
		if c := o.Status.ContainerStatuses[0]; c.State.Waiting != nil {
			r := why.Stuck("Test", "cannot start: %s", c.State.Waiting.Message)
			if exit := c.LastTerminationState.Terminated; exit != nil {
				r = why.Stuck(catalog.CrashLoopBackOff, "has exited with code %d", exit.ExitCode)
			} else if c.State.Waiting.Reason == "ContainerCreating" {
				r = why.Waiting("Test", "is being started")
			}
			return why.For(why.Waiting("Test", "is not ready"), why.Of("container "+c.Name, r)), nil
		}
	case *appsv1.Deployment:
		var pods []*corev1.Pod
		for _, record := range w.hub.Index(api.OwnedBy(types.UID("r-"+o.Name)), "pods") {
			pods = append(pods, reconcile.Object(record).(*corev1.Pod))
		}
		if ready, since, unready := reconcile.Unready(pods); ready < len(pods) {
			return why.For(why.Since(why.Waiting("Test", "is not complete: %s", reconcile.OfPods(ready, len(pods))), since, time.Time{}), unready...), nil
		}
	}
	return why.Done("is ready"), nil
}

// podLog stands in for the log subresource.
func (w *world) podLog(_ context.Context, pod api.Key, q url.Values) (string, error) {
	name := pod.Name + "/" + cmp.Or(q.Get("container"), "main")
	if q.Get("previous") == "true" {
		name += "/previous"
	}
	if q.Has("deleted") {
		name += "/deleted"
	}
	w.mu.Lock()
	text, ok := w.logs[name]
	w.mu.Unlock()
	if !ok {
		return "", errors.New("the node has no such log")
	}
	if q.Get("deleted") == "containers" {
		return "main\nsidecar\n", nil
	}
	tail, _ := strconv.Atoi(q.Get("tailLines"))
	limit, _ := strconv.Atoi(q.Get("limitBytes"))
	lines := slices.Collect(strings.Lines(text))
	var out strings.Builder
	for _, line := range lines[max(0, len(lines)-tail):] {
		out.WriteString("2026-01-02T03:04:05.000000006Z " + line)
	}
	return out.String()[:min(out.Len(), limit)], nil
}

// ListChanges implements [messages.HistoryServer].
func (a agents) ListChanges(_ context.Context, m *messages.ListChanges) (*messages.ChangeList, error) {
	l := &messages.ChangeList{Begins: timestamppb.New(a.w.now.Add(-48 * time.Hour))}
	for _, c := range a.w.changes {
		if k := m.Key; (k.Resource == "" || k.Resource == c.Key.Resource) && (k.Namespace == "" || k.Namespace == c.Key.Namespace) && (k.Name == "" || k.Name == c.Key.Name) {
			l.Changes = append(l.Changes, c)
		}
	}
	return l, nil
}

// ListSpans implements [messages.AgentServer].
func (a agents) ListSpans(ctx context.Context, m *messages.ListSpans) (*messages.SpanList, error) {
	to, _ := metadata.FromIncomingContext(ctx)
	l := &messages.SpanList{}
	for _, s := range a.w.spans {
		if s.Node == strings.Join(to.Get("troupe-node"), "") && (m.Object == "" || slices.Contains(s.Objects, m.Object)) {
			l.Spans = append(l.Spans, s)
		}
	}
	return l, nil
}

// changed adds a change to the history.
func (w *world) changed(ago time.Duration, k api.Key, verb messages.PastVerb, by *messages.Author, fields ...*messages.FieldChange) {
	w.changes = append(w.changes, &messages.PastChange{
		Key: &messages.ObjectKey{Resource: k.Resource, Namespace: k.Namespace, Name: k.Name}, Version: uint64(1000 - len(w.changes)),
		Time: timestamppb.New(w.now.Add(-ago)), Verb: verb, Author: by, Fields: fields,
	})
}

// span adds a trace span. Times are in milliseconds.
func (w *world) span(node, who, what string, id, parent byte, begin, waited, end int, objects ...string) {
	at := func(ms int) time.Time { return w.now.Add(-time.Minute + time.Duration(ms)*time.Millisecond) }
	s := &messages.Span{
		Trace: []byte("0123456789abcdef"), Span: []byte{id}, Node: node, Who: who, What: what, Begin: timestamppb.New(at(begin)),
		Waited: durationpb.New(time.Duration(waited) * time.Millisecond), End: timestamppb.New(at(end)), Objects: objects,
	}
	if parent > 0 {
		s.Parent = []byte{parent}
	}
	w.spans = append(w.spans, s)
}

// setUsageHistory gives a node or pod two hours of usage, with one sample per minute.
func (w *world) setUsageHistory(who string, cores, gib func(minute float64) float64) *messages.UsagePast {
	p := &messages.UsagePast{}
	for i := range 121 {
		p.Times = append(p.Times, w.now.Unix()-int64(120-i)*60)
		p.Nanocores = append(p.Nanocores, int64(1e9*cores(float64(i))))
		p.Memory = append(p.Memory, int64(float64(1<<30)*gib(float64(i))))
	}
	w.past[who] = p
	return p
}

// put stores objects as they are.
func (w *world) put(all ...api.Object) {
	w.t.Helper()
	s := w.hub.Snapshot()
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: s.Incarnation(), Term: 1}, Base: s.Seq()}
	for _, o := range all {
		if o.GetUID() == "" {
			o.SetUID(types.UID("uid-of-" + api.KeyOf(o).String()))
		}
		if t := o.GetCreationTimestamp(); t.IsZero() {
			o.SetCreationTimestamp(w.ago(3 * time.Hour))
		}
		value, err := api.Encode(o)
		if err != nil {
			w.t.Fatal(err)
		}
		e.Changes = append(e.Changes, journal.Change{Key: api.KeyOf(o), Value: value, Index: api.Indexes(o)})
	}
	next, err := s.Apply(1, e)
	if err != nil {
		w.t.Fatal(err)
	}
	w.hub.Publish(next)
}

func (w *world) ago(d time.Duration) metav1.Time { return metav1.NewTime(w.now.Add(-d)) }

var admin = &user.DefaultInfo{Name: "ann", Groups: []string{user.SystemPrivilegedGroup}}

// as serves h with who as the authenticated user.
func as(who user.Info, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(request.WithUser(r.Context(), who)))
	})
}

// get is a page as an administrator sees it.
func (w *world) get(path string) *httptest.ResponseRecorder { return w.getAs(admin, path) }

func (w *world) getAs(who user.Info, path string) *httptest.ResponseRecorder {
	a := httptest.NewRecorder()
	as(who, w.page).ServeHTTP(a, httptest.NewRequest(http.MethodGet, dashboard.Path+path, nil))
	return a
}

func (w *world) node(name string, ready corev1.ConditionStatus) *corev1.Node {
	has := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("4"), corev1.ResourceMemory: resource.MustParse("8Gi"), corev1.ResourcePods: resource.MustParse("110")}
	message := "kubelet is posting ready status"
	if ready != corev1.ConditionTrue {
		message = "Kubelet stopped posting node status."
	}
	return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"kubernetes.io/hostname": name}}, Status: corev1.NodeStatus{
		Capacity: has, Allocatable: has, Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}},
		Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready, Reason: "KubeletReady", Message: message, LastTransitionTime: w.ago(7 * time.Minute)}},
		NodeInfo:   corev1.NodeSystemInfo{KubeletVersion: "v1.36.3+troupe", OSImage: "Debian GNU/Linux 12", KernelVersion: "6.1.0", Architecture: "amd64", ContainerRuntimeVersion: "containerd://2.0.1"},
	}}
}

// use sets a node's current resource usage.
func (w *world) use(node string, cores float64, memory string) {
	w.usage[node] = &pod.Usage{Node: rates(cores, memory), Pods: map[types.UID]pod.PodUsage{}}
}

func rates(cores float64, memory string) pod.Rates {
	q := resource.MustParse(memory)
	return pod.Rates{CPU: int64(cores * 1e9), Memory: q.Value(), At: time.Now(), Window: 15 * time.Second}
}

// pod returns a running, ready pod.
func (w *world) pod(namespace, name, node string, owner api.Object) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: map[string]string{"app": strings.Split(name, "-")[0]}},
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "main", Image: "registry.example/app:1"}}},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: "10.244.1.7",
			Conditions: []corev1.PodCondition{
				{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: w.ago(2 * time.Hour)},
				{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: w.ago(2 * time.Hour)},
			},
			ContainerStatuses: []corev1.ContainerStatus{{Name: "main", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: w.ago(2 * time.Hour)}}}},
		},
	}
	if owner != nil {
		k, yes := api.KindOf(owner), true
		p.OwnerReferences = []metav1.OwnerReference{{APIVersion: k.GroupVersion().String(), Kind: k.Kind, Name: owner.GetName(), UID: owner.GetUID(), Controller: &yes}}
	}
	return p
}

// waits puts the container of p into the Waiting state.
func waits(p *corev1.Pod, reason, message string, since metav1.Time) *corev1.Pod {
	p.Status.Phase = corev1.PodPending
	p.Status.Conditions[1].Status, p.Status.Conditions[1].LastTransitionTime = corev1.ConditionFalse, since
	p.Status.ContainerStatuses[0].Ready = false
	p.Status.ContainerStatuses[0].State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
	return p
}

// deployment returns a Deployment and its ReplicaSet.
func (w *world) deployment(name string, wanted, available int32) (*appsv1.Deployment, *appsv1.ReplicaSet) {
	yes := true
	labels := map[string]string{"app": name}
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID("d-" + name), Labels: labels}, Spec: appsv1.DeploymentSpec{Replicas: &wanted, Selector: &metav1.LabelSelector{MatchLabels: labels}}}
	d.Spec.Template = corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "registry.example/" + name + ":1"}}}}
	d.Status = appsv1.DeploymentStatus{Replicas: wanted, UpdatedReplicas: wanted, AvailableReplicas: available, ReadyReplicas: available}
	r := &appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name + "-5d9f8c7b6", UID: types.UID("r-" + name), Labels: labels}, Spec: appsv1.ReplicaSetSpec{Replicas: &wanted, Selector: &metav1.LabelSelector{MatchLabels: labels}}}
	r.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "Deployment", Name: name, UID: d.UID, Controller: &yes}}
	r.Status.AvailableReplicas, r.Status.Replicas = available, wanted
	return d, r
}

// busyWorld returns a three-node cluster with several problems. The node n3 is unreachable, 6 of cart's 8 pods cannot
// pull their image, payments-0 crashes, report-27 is unschedulable, and the Service payments has no endpoints. In
// addition, n2's memory is filling up and one actor has failed.
func busyWorld(t testing.TB) *world {
	w := newWorld(t)
	w.put(w.node("n1", corev1.ConditionTrue), w.node("n2", corev1.ConditionTrue), w.node("n3", corev1.ConditionUnknown))
	w.use("n1", 1.3, "3.1Gi")
	w.use("n2", 0.4, "7.2Gi")
	w.setUsageHistory("n1", func(m float64) float64 { return 1.2 + math.Sin(m/5)/2 + math.Sin(m*2)/5 }, func(m float64) float64 { return 3 + math.Sin(m/30)/8 })
	n2 := w.setUsageHistory("n2", func(m float64) float64 { return 0.4 + math.Sin(m/3)/9 }, func(m float64) float64 { return max(3, 3+(m-40)*4.2/80) })
	w.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default"}}, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}})
	web, webs := w.deployment("web", 12, 12)
	cart, carts := w.deployment("cart", 8, 2)
	w.put(web, webs, cart, carts)
	// The factors 7919 and 6007 only make the pods' names look generated.
	for i := range 12 {
		p := w.pod("default", fmt.Sprintf("%s-%05x", webs.Name, i*7919), fmt.Sprintf("n%d", 1+i%2), webs)
		w.put(p)
		w.usage[p.Spec.NodeName].Pods[p.UID] = pod.PodUsage{Containers: []pod.ContainerUsage{{Name: "main", Rates: rates(0.013*float64(i), fmt.Sprintf("%dMi", 40+i*9))}}}
	}
	for i := range 8 {
		p := w.pod("default", fmt.Sprintf("%s-%05x", carts.Name, i*6007), "n1", carts)
		if i > 1 {
			waits(p, "ImagePullBackOff", `Back-off pulling image "registry.example/cart:2": registry.example/cart:2: not found`, w.ago(11*time.Minute))
		}
		w.put(p)
	}
	crashing := waits(w.pod("shop", "payments-0", "n2", nil), "CrashLoopBackOff", "back-off 5m0s restarting failed container", w.ago(26*time.Minute))
	crashing.Status.ContainerStatuses[0].RestartCount = 9
	crashing.Status.ContainerStatuses[0].LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, Reason: "Error", Message: "panic: dial tcp 10.96.4.4:5432: connection refused", FinishedAt: w.ago(2 * time.Minute)}
	large := w.pod("shop", "report-27", "", nil)
	large.Status = corev1.PodStatus{Phase: corev1.PodPending, Conditions: []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: "Unschedulable", LastTransitionTime: w.ago(4 * time.Minute), Message: "0/3 nodes are available: 2 Insufficient memory, 1 node(s) had untolerated taint(s)."}}}
	w.put(crashing, large)
	w.logs["payments-0/main"] = "connecting to db:5432\npanic: connection refused\n"
	w.logs["payments-0/main/previous"] = "the run before\n"
	w.logs["gone/main/deleted"] = "last words\n"
	for _, p := range w.hub.List("pods", "default") {
		w.logs[p.Key.Name+"/main"] = "listening\n"
	}
	n2.Growing = []*messages.PodGrowth{{PodUid: string(crashing.UID), Bytes: 700 << 20}}
	w.setUsageHistory(string(crashing.UID), func(m float64) float64 { return math.Mod(m, 9) / 20 }, func(m float64) float64 { return math.Mod(m, 9) / 10 })
	ready, n1 := true, "n1"
	service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "s-web"}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeClusterIP, ClusterIP: "10.96.3.4", Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolTCP}}}}
	//lint:ignore SA1019 "why" reads the Endpoints that Troupe keeps for every Service
	w.put(&corev1.Endpoints{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}, Subsets: []corev1.EndpointSubset{{Addresses: []corev1.EndpointAddress{{IP: "10.244.1.7"}}}}})
	w.put(service, &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "payments"}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeClusterIP, ClusterIP: "10.96.4.4", Selector: map[string]string{"app": "db"}, Ports: []corev1.ServicePort{{Port: 5432, Protocol: corev1.ProtocolTCP}}}},
		&discoveryv1.EndpointSlice{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web-x", OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Service", Name: "web", UID: service.UID}}, Labels: map[string]string{discoveryv1.LabelServiceName: "web"}}, AddressType: discoveryv1.AddressTypeIPv4,
			Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"10.244.1.7"}, NodeName: &n1, Conditions: discoveryv1.EndpointConditions{Ready: &ready}, TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: webs.Name + "-00000"}}},
		},
		&corev1.Event{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "payments-0.1"}, InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: "shop", Name: "payments-0", UID: crashing.UID},
			Type: corev1.EventTypeWarning, Reason: "BackOff", Message: "Back-off restarting failed container main", Count: 31, LastTimestamp: w.ago(2 * time.Minute),
		},
		&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "key", Annotations: map[string]string{"kubectl.kubernetes.io/last-applied-configuration": `{"data":"hunter2"}`}}, Data: map[string][]byte{"password": []byte("hunter2")}})
	actor := func(path, why string) *messages.Actor { return &messages.Actor{Path: path, Why: why, State: "Running"} }
	failed := actor("control/controllers/services/shop.payments", "selector to endpoints")
	failed.State, failed.Restarts, failed.LastFailure, failed.LastFailureTime, failed.LastMessage, failed.LastStack = "Failed", 6, "index out of range [3] with length 3", timestamppb.New(w.now.Add(-90*time.Second)), "reconcile.look", "goroutine 1 [running]:\nmain.main()"
	w.actors["n1"] = []*messages.Actor{
		actor("control", ""), actor("control/registry", "orders all writes"), actor("control/controllers", ""), actor("control/controllers/scheduler", "places pending pods"),
		actor("control/controllers/services", "an actor for each: selector to endpoints"), failed, actor("control/controllers/pods", "an actor for each: a pod's life, start to end"),
		actor("node", ""), actor("node/usage", "measures the resource usage of this node and its pods"), actor("node/pods", "a worker for each pod bound here"),
	}
	for i := range 40 {
		child := actor(fmt.Sprintf("control/controllers/pods/default.web-%d", i), "a pod's life, start to end")
		child.Kind = "control/controllers/pods/*"
		w.actors["n1"] = append(w.actors["n1"], child)
	}
	slow := actor("control/controllers/scheduler", "places pending pods")
	slow.Handled, slow.Busy, slow.Slowest, slow.SlowestMessage = 1200, durationpb.New(9*time.Second), durationpb.New(840*time.Millisecond), "reconcile.look"
	w.actors["n1"][3] = slow
	w.why["nodes/n3"] = why.Stuck("Test", "is unreachable")
	w.why["services/shop/payments"] = why.Stuck("Test", "has no endpoints: no pod has the labels app=db")
	w.why["pods/shop/report-27"] = why.For(why.Since(why.Stuck("Unschedulable", "is not scheduled"), w.now.Add(-4*time.Minute), time.Time{}),
		why.Of("the scheduler", why.Since(why.Stuck("Unschedulable", "finds no node: 2 nodes lack memory (needs 4Gi, most free 1.2Gi on n2)"), time.Time{}, w.now.Add(time.Minute))),
		why.Object(api.Key{Resource: "nodes", Name: "n3"}))
	text := func(s string) *string { return &s }
	ann, cartKey := &messages.Author{User: "ann", Client: "kubectl/v1.36"}, api.KeyOf(cart)
	scheduler := &messages.Author{Actor: "control/controllers/deployments/default.cart", Node: "n1"}
	w.changed(2*time.Minute, cartKey, messages.PastVerb_PAST_VERB_CHANGED, scheduler, &messages.FieldChange{Path: "status.availableReplicas", Old: text("3"), New: text("2")})
	w.changed(11*time.Minute, cartKey, messages.PastVerb_PAST_VERB_CHANGED, ann, &messages.FieldChange{Path: "spec.template.spec.containers[main].image", Old: text(`"registry.example/cart:1"`), New: text(`"registry.example/cart:2"`)}, &messages.FieldChange{Path: "metadata.generation", Old: text("4"), New: text("5")})
	w.changed(20*time.Minute, api.Key{Resource: "pods", Namespace: "shop", Name: "gone"}, messages.PastVerb_PAST_VERB_DELETED, ann)
	w.changed(9*time.Hour, cartKey, messages.PastVerb_PAST_VERB_CHANGED, &messages.Author{User: "bob", Client: "troupe/1.0"}, &messages.FieldChange{Path: "spec.replicas", Old: text("12"), New: text("8")})
	w.changed(30*time.Hour, cartKey, messages.PastVerb_PAST_VERB_CREATED, ann)
	w.span("n1", "api", "update", 1, 0, 0, 0, 14, cartKey.String())
	w.span("n1", "control/registry", "commit", 2, 1, 1, 3, 13)
	w.span("n1", "control/controllers/deployments/default.cart", "look", 3, 2, 14, 2, 31)
	w.span("n2", "node/pods/default.cart-1", "start", 4, 3, 33, 1, 420)
	w.span("n2", "node/images", "pull", 5, 4, 40, 0, 400)
	w.addOtherKinds()
	w.actors["n2"] = []*messages.Actor{actor("node", ""), actor("node/usage", "measures the resource usage of this node and its pods")}
	return w
}

func escaped(s string) string { return url.QueryEscape(s) }
