package dashboard_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/messages"
)

// The app map draws an object with those that it routes or connects to. newWorld (world_test.go) is an empty fake
// cluster, in which w.why sets what "troupe why" reports for an object, and w.activity has every pod's measured
// connections. w.deployment takes the desired and available replicas. shows requires its texts in order, and text
// strips the markup.

const storeMap = "app?of=ingresses.networking.k8s.io/default/store"

// addTier adds a Deployment and its Service. Its pods use the given Services, and the last pod crashes if crash is set.
// crash is that pod's log.
func (w *world) addTier(name string, replicas int32, crash string, uses ...string) {
	d, set := w.deployment(name, replicas, replicas)
	all := []api.Object{d, set, &corev1.Service{ObjectMeta: named("default", name), Spec: corev1.ServiceSpec{
		ClusterIP: "10.96.9.9", Selector: d.Labels, Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolTCP}},
	}}}
	for i := range replicas {
		p := w.pod("default", fmt.Sprintf("%s-%05d", name, i), "n1", set)
		p.Labels = d.Labels
		for _, host := range uses {
			p.Spec.Containers[0].Env = append(p.Spec.Containers[0].Env, corev1.EnvVar{Name: "BACKEND_URL", Value: "http://" + host + ":80"})
		}
		if crash != "" && i == replicas-1 {
			waits(p, "CrashLoopBackOff", "back-off", w.ago(time.Hour))
			p.Status.ContainerStatuses[0].LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, StartedAt: w.ago(3 * time.Minute), FinishedAt: w.ago(2 * time.Minute)}
			d.Status.ReadyReplicas--
			w.logs[p.Name+"/main"] = crash
			w.why["services/default/"+name] = why.For(why.Waiting("Test", "has a pod that is not ready"), why.Object(api.KeyOf(p)))
		}
		all = append(all, p)
	}
	w.put(all...)
}

// addStore adds an Ingress with a path for each Service. It waits for the last one.
func (w *world) addStore(services ...string) {
	paths := &networkingv1.HTTPIngressRuleValue{}
	for _, name := range services {
		backend := &networkingv1.IngressServiceBackend{Name: name, Port: networkingv1.ServiceBackendPort{Number: 80}}
		paths.Paths = append(paths.Paths, networkingv1.HTTPIngressPath{Path: "/" + name, Backend: networkingv1.IngressBackend{Service: backend}})
	}
	last := api.Key{Resource: "services", Namespace: "default", Name: services[len(services)-1]}
	w.why["ingresses.networking.k8s.io/default/store"] = why.For(why.Waiting("Test", "has a failing backend"), why.Object(last))
	w.put(w.node("n1", corev1.ConditionTrue), &networkingv1.Ingress{ObjectMeta: named("default", "store"), Spec: networkingv1.IngressSpec{
		Rules: []networkingv1.IngressRule{{Host: "store.example.org", IngressRuleValue: networkingv1.IngressRuleValue{HTTP: paths}}},
	}})
}

// tangledWorld has an app with 200 replicas of which one crashes, a cycle, a long name and a dependency in another namespace.
func tangledWorld(t testing.TB) *world {
	w := newWorld(t)
	long := strings.Repeat("recommendations", 4)
	w.put(&corev1.Namespace{ObjectMeta: named("", "default")}, &corev1.Service{ObjectMeta: named("finance", "ledger")})
	w.addTier("front", 2, "", "orders", long)
	w.addTier("orders", 200, "panic: out of stock\n", long, "ledger.finance")
	w.addTier(long, 1, "", "front")
	w.addStore("front", "orders")
	return w
}

// A box lists 3 pods, which leaves 197 of orders' 200.
func TestTheAppMapLeadsToTheCause(t *testing.T) {
	w := tangledWorld(t)
	page := w.get(storeMap).Body.String()
	const log = `href="logs?container=main&amp;of=pods%2Fdefault%2Forders-00199"`
	shows(t, page, ">Cause, in", "pod orders-00199", "exited with code 1", log, "<svg", "arrow failing", "✕ fails here", log, "at-fault", "CrashLoopBackOff", "197 more pods")
	shows(t, text(page), "Objects in the map", "routes to orders (/orders): fails", "routes to front (/front) ", "selects orders: fails", "connects to front")
	omits(t, page, "too large", "style=", ">n1<")
	shows(t, text(w.get("app?of=deployments.apps/default/front").Body.String()), "front Ready", "Problem elsewhere in this app")
}

func TestTheAppMapShowsAMissingService(t *testing.T) {
	w := newWorld(t)
	w.addStore("absent")
	w.why["ingresses.networking.k8s.io/default/store"] = why.Stuck("Test", "has no backend")
	shows(t, w.get(storeMap).Body.String(), "has no backend", "✕ /absent fails here", `state bad"><i></i>Missing`)
}

// The connection is a cause only when the pod has crashed and its log names the destination.
func TestARefusedConnectionIsMarkedOnlyIfItIsACause(t *testing.T) {
	const path = "app?of=deployments.apps/default/front"
	w := newWorld(t)
	w.activity = &messages.PodActivity{Connections: []*messages.PodConnection{{Host: "db.example.org", Address: "192.0.2.9:5432", Result: graph.Refused, Count: 9}}}
	w.activity.Connections[0].LastSeen = timestamppb.New(w.ago(2 * time.Minute).Time)
	w.put(w.node("n1", corev1.ConditionTrue))
	w.addTier("front", 1, "")
	page := w.get(path).Body.String()
	shows(t, page, "5432 refused", "db.example.org:5432", "Network address")
	omits(t, page, "arrow failing", "Cause")
	w.addTier("front", 1, "KEY must be set\n")
	page = w.get(path).Body.String()
	shows(t, page, "Cause", "5432 refused")
	omits(t, page, "✕ 5432")
	w.addTier("front", 1, "failed to connect to db.example.org\n")
	shows(t, w.get(path).Body.String(), `✕ 5432 refused</span> <a href="logs?container=main&amp;of=pods%2Fdefault%2Ffront-00000"`)
}

// The container's reason is not the first cause, and has no details, as from an older node.
func TestTheAppMapLinksToTheRunThatFailed(t *testing.T) {
	w := newWorld(t)
	p := w.pod("default", "a", "n1", nil)
	p.Spec.Containers = []corev1.Container{{Name: "proxy"}, p.Spec.Containers[0]}
	w.put(w.node("n1", corev1.ConditionTrue), p)
	w.why["pods/default/a"] = why.For(why.Waiting("Test", "is not ready"),
		why.Of("its app", why.Stuck("Test", "cannot connect")), why.Of("container main", why.Stuck(catalog.CrashLoopBackOff, "has exited")))
	shows(t, w.get("app?of=pods/default/a").Body.String(), `container=main&amp;of=pods%2Fdefault%2Fa&amp;previous=yes">View logs`)
}

func TestAReplacedPodMarksNoFailureInAHealthyApp(t *testing.T) {
	w := newWorld(t)
	d, set := w.deployment("web", 1, 1)
	old := w.pod("default", "web-old", "n1", set)
	old.Status = corev1.PodStatus{Phase: corev1.PodFailed}
	old.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "deleted"}}}}
	w.put(w.node("n1", corev1.ConditionTrue), d, set, old, w.pod("default", "web-new", "n1", set))
	w.why["deployments.apps/default/web"] = why.Done("is complete")
	w.why["pods/default/web-old"] = why.Stuck(catalog.PodFailed, "has failed")
	page := w.get("app?of=deployments.apps/default/web").Body.String()
	shows(t, page, "web-old", "Missing")
	omits(t, page, "arrow failing", "Cause")
	shows(t, w.get("app?of=pods/default/web-old").Body.String(), "arrow failing")
}

func TestTheAppMapDoesNotDependOnTheOrderOfConnections(t *testing.T) {
	w := newWorld(t)
	w.put(w.node("n1", corev1.ConditionTrue))
	w.addTier("front", 1, "")
	a := &messages.PodConnection{Address: "192.0.2.1:80", Result: graph.Established}
	b := &messages.PodConnection{Address: "192.0.2.2:80", Result: graph.Established}
	for _, connections := range [][]*messages.PodConnection{{a, b}, {b, a}} {
		w.activity = &messages.PodActivity{Connections: connections}
		shows(t, w.get("app?of=services/default/front").Body.String(), "map narrow", a.Address, b.Address, "</svg>")
	}
}

// The user can read four resources in the namespace default, but no logs and nothing in finance.
func TestTheAppMapOfATenant(t *testing.T) {
	w := tangledWorld(t)
	shows(t, w.get(storeMap).Body.String(), "Service in finance")
	tenant := w.grant("dev", "default", "pods", "services", "ingresses", "deployments")
	page := w.getAs(tenant, storeMap).Body.String()
	shows(t, page, "exited with code 1", "fails here", "only what you can read")
	omits(t, page, "finance", "ledger", "logs?", "out of stock")
	for _, name := range []string{"ledger", "absent"} {
		if a := w.getAs(tenant, "app?of=services/finance/"+name); a.Code != http.StatusForbidden {
			t.Errorf("%s: status %d, want 403", name, a.Code)
		}
	}
}

// The 20 tiers exceed the map's limit of 80 objects.
func TestALargeAppMapKeepsTheFailingPath(t *testing.T) {
	w := newWorld(t)
	var names []string
	for i := range 19 {
		names = append(names, fmt.Sprint("tier", i))
		w.addTier(names[i], 5, "")
	}
	w.addTier("last", 5, "panic\n")
	w.addStore(append(names, "last")...)
	shows(t, w.get(storeMap).Body.String(), "<svg", "at-fault", "last-00004", "too large")
}

// In busyWorld, the Ingress site routes wiki.example.org/docs to wiki, which is scaled to zero while idle (Sleeping)
// and mounts the PVC pages.
func TestEachPartOfAnAppLinksToItsMap(t *testing.T) {
	w := busyWorld(t)
	for _, key := range []string{"ingresses.networking.k8s.io/default/site", "services/default/wiki", "deployments.apps/default/wiki"} {
		link := "app?of=" + escaped(key)
		shows(t, w.get(strings.Split(key, "/")[0]).Body.String(), link)
		shows(t, w.get("object?of="+key).Body.String(), link)
		page := w.get(link).Body.String()
		shows(t, text(page), "Ingress · wiki.example.org", "/docs", "wiki Sleeping Service", "wiki Sleeping Deployment", "pages Bound PVC", "Explanation")
		omits(t, page, "failing", "Cause")
	}
	for _, path := range []string{"app", "app?of=nodes/n1", "app?of=pods/default/absent"} {
		if a := w.get(path); a.Code != http.StatusNotFound {
			t.Errorf("%s: status %d, want 404", path, a.Code)
		}
	}
}

// In busyWorld, shop has a crashing pod (payments-0), an unschedulable pod and a Service without endpoints. The failing
// Deployment cart is in default.
func TestANamespacesPageShowsItsProblems(t *testing.T) {
	w := busyWorld(t)
	page := text(w.get("object?of=namespaces/shop").Body.String())
	shows(t, page, "3 problems", "payments-0", "exited with code 1", "Map")
	omits(t, page, "cart")
	w.put(&corev1.Namespace{ObjectMeta: named("", "empty")})
	shows(t, w.get("object?of=namespaces/empty").Body.String(), ">No problems<")
}
