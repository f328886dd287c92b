package controltest_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// A node at another site reaches the servers only through the WireGuard mesh, where short outages are common, so it
// gets longer timeouts. "Silence" is the time without heartbeats until a node is not ready, and "unreachable" the
// time until its pods are evicted. The "lease" is how long it may keep running at-most-once pods, such as "once"
// here.
//
// Silence is 4 s by default. At another site, the other two are 90 s (OtherSiteTimeout). The leader waits a further 3 s
// (Margin) after a lease. w.Silence stops a node's heartbeats, and w.Speak resumes them.

func annotateNode(w *controltest.World, name, key, value string) {
	controltest.Update(w, nodeKey(name), func(n *corev1.Node) { metav1.SetMetaDataAnnotation(&n.ObjectMeta, key, value) })
}

// moveToOtherSite puts a node in the mesh, with no server nearby.
func moveToOtherSite(w *controltest.World, name string) {
	address := mesh.Address(mesh.PodCIDR(w.Get(nodeKey(name)).(*corev1.Node)))
	annotateNode(w, name, api.AddressAnnotation, netip.AddrPortFrom(address, 7420).String())
	annotateNode(w, name, mesh.Annotation, mesh.Announcement{PublicKey: mesh.Key{1}, Port: 51820, MTU: 1420}.String())
	w.Advance(2 * time.Second)
}

// cutOff stops a node's heartbeats after a last one, whose response must grant the lease.
func cutOff(w *controltest.World, node string, lease time.Duration) {
	w.T.Helper()
	response, err := w.System.Root.RequestFuture(w.System.NewLocalPID(actors.LivenessPath), liveness.Heartbeat{Node: node}, time.Minute).Result()
	if heard, _ := response.(liveness.Heard); err != nil || heard.Lease != lease {
		w.T.Errorf("the response to %s is %+v (%v), want a lease of %s", node, response, err, lease)
	}
	w.Silence(node)
}

func wantTimeoutsNote(w *controltest.World, node, want string) {
	w.T.Helper()
	if r := w.Agent.WhyObject(w.T.Context(), nodeKey(node)); len(r.Notes) != 1 || !strings.Contains(r.Notes[0].Text, want) {
		w.T.Errorf("why node %s lacks the note %q: %v", node, want, r)
	}
}

// runAppsOn starts the ReplicaSets web and once on a new node, and then adds the node spare.
func runAppsOn(w *controltest.World, node string) (pods []*corev1.Pod) {
	addReadyNodes(w, node)
	w.Create(replicaSet("web", 1, nil))
	w.Create(replicaSet("once", 1, func(p *corev1.PodTemplateSpec) { p.Annotations = map[string]string{api.AtMostOnceAnnotation: "true"} }))
	pods = controltest.List[*corev1.Pod](w, "pods", "default")
	for _, p := range pods {
		reportRunning(w, p)
	}
	addReadyNodes(w, "spare")
	return pods
}

func wantAppsOn(w *controltest.World, when, web, once string) {
	w.T.Helper()
	if podNodes(w, "web") != web || podNodes(w, "once") != once {
		w.T.Errorf("%s: web is on %q and once on %q, want %q and %q", when, podNodes(w, "web"), podNodes(w, "once"), web, once)
	}
}

func TestAShortOutageOfASiteEvictsNothing(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		pods := runAppsOn(w, "home")
		names := w.Names("pods", "default")
		moveToOtherSite(w, "home")
		wantTimeoutsNote(w, "home", "silence 4s, unreachable 1m30s (the default at another site)")

		cutOff(w, "home", liveness.OtherSiteTimeout)
		w.Advance(5 * time.Second)
		if c := condition(w, pods[0], corev1.PodReady); c.Status != corev1.ConditionFalse {
			t.Errorf("the pod is still in its Services: %+v", c)
		}
		wantTimeoutsNote(w, "home", "lease 1m30s (the default at another site)")
		w.Advance(55 * time.Second)
		w.Speak("home")
		reportReady(w, "home", corev1.ConditionTrue)
		w.Advance(5 * time.Minute)
		if got := w.Names("pods", "default"); !slices.Equal(got, names) {
			t.Errorf("the pods are %v, want %v", got, names)
		}

		cutOff(w, "home", liveness.OtherSiteTimeout)
		w.Advance(90 * time.Second)
		wantAppsOn(w, "before the timeouts", "home", "home")
		w.Advance(10 * time.Second)
		wantAppsOn(w, "after the timeouts", "spare", "spare")
	})
}

func TestAShorterTimeoutAppliesDuringAnOutage(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		runAppsOn(w, "home")
		annotateNode(w, "home", liveness.UnreachableAnnotation, "1h")
		annotateNode(w, "home", liveness.LeaseAnnotation, "3m")
		w.Advance(5 * time.Second)
		cutOff(w, "home", 3*time.Minute)
		w.Advance(2 * time.Minute)
		wantAppsOn(w, "with long timeouts", "home", "home")
		wantTimeoutsNote(w, "home", "unreachable 1h (set by troupe.sh/failure-unreachable)")

		annotateNode(w, "home", liveness.UnreachableAnnotation, "1s")
		annotateNode(w, "home", liveness.LeaseAnnotation, "5s")
		w.Advance(55 * time.Second)
		wantAppsOn(w, "while the lease is valid", "spare", "home")
		w.Advance(10 * time.Second)
		wantAppsOn(w, "after the lease", "spare", "spare")
	})
}

// A deleted Node's annotations are gone, so the leader waits for the longest lease that the cluster's features allow.
func TestADeletedNodeMayHoldALongLease(t *testing.T) {
	for feature, lease := range map[features.Feature]time.Duration{features.WireGuard: liveness.OtherSiteTimeout, features.NodeTimeouts: liveness.MaxNodeLease} {
		controltest.Run(t, func(w *controltest.World) {
			runAppsOn(w, "home")
			changes, err := features.Enable(w.Journal.Hub(), feature)
			if err != nil {
				t.Fatal(err)
			}
			w.Must(changes[0])
			w.Delete(nodeKey("home"))
			w.Advance(lease)
			wantAppsOn(w, "while the lease may be valid", "spare", "home")
			w.Advance(2 * liveness.Margin)
			wantAppsOn(w, "after the lease", "spare", "spare")
		})
	}
}

// runWithDisks (persistentvolumes_test.go) puts the volume on b, and its standby copy is on c. A failover must wait for
// b's lease, which outlasts the outage of a minute.
func TestAVolumeDoesNotFailOverInAShortOutage(t *testing.T) {
	runWithDisks(t, map[string]string{"copySchedule": "@every 10s", "copyTo": "c", "failoverAfter": "1s"}, func(w *volumeWorld) {
		moveToOtherSite(w.World, "b")
		w.Advance(35 * time.Second)
		cutOff(w.World, "b", liveness.OtherSiteTimeout)
		w.Advance(time.Minute)
		w.bringBack("b")
		w.Advance(2 * time.Minute)
		w.expectPrimaryAndStandby("b", "c")
	})
}

// The lease of a virtual IP is its node's heartbeat timeout, here a minute, plus a margin of 4 s. The API takes the
// pool's first address, so web gets 10.0.0.201. The leader records it as a grant on the Node that announces it.
func TestAFloatingAddressOutlastsItsNodesSilence(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, _ *lan) {
		for _, name := range []string{"leader", "n2", "n3"} {
			annotateNode(w, name, liveness.SilenceAnnotation, "1m")
		}
		exposeOnAddress(w, "web", "")
		setPool(w, "n2", "10.0.0.200-10.0.0.209")
		holder := w.Get(nodeKey(holders(w, "10.0.0.201")[0])).(*corev1.Node)
		if !slices.ContainsFunc(floating.GrantsOf(holder), func(g floating.Grant) bool { return g.LeaseSeconds == 64 }) {
			t.Errorf("got the grants %+v, want a lease of 64 s", floating.GrantsOf(holder))
		}
	})
}
