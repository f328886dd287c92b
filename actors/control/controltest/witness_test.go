package controltest_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/messages"
)

// A witness is a server that only votes in Raft, so that two other servers can survive a failure. It gets no pods,
// load balancer addresses or volumes. runOnLAN is in addresses_test.go, and runWithDisks, which starts with a volume
// on node b, in persistentvolumes_test.go.

var tolerateAll = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}

// The four replicas tolerate every taint. If the witness counted as an empty topology domain, maxSkew would allow only
// one pod on each other node.
func TestAWitnessGetsNoPods(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1", "n2", "w")
		for _, name := range []string{"n1", "n2", "w"} {
			controltest.Update(w, nodeKey(name), func(n *corev1.Node) { n.Labels = map[string]string{corev1.LabelHostname: name} })
		}
		annotateNode(w, "w", witness.Annotation, "true")
		w.Create(replicaSet("web", 4, func(p *corev1.PodTemplateSpec) {
			p.Spec.Tolerations = tolerateAll
			p.Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{
				MaxSkew: 1, TopologyKey: corev1.LabelHostname, WhenUnsatisfiable: corev1.DoNotSchedule, LabelSelector: &metav1.LabelSelector{MatchLabels: p.Labels},
			}}
		}))
		if got, want := podNodes(w, "web"), "n1 n1 n2 n2"; got != want {
			t.Errorf("the pods are on %q, want %q", got, want)
		}

		left := bound("left", "w") // by an earlier node of that name
		left.Spec.Tolerations = tolerateAll
		w.Create(left)
		if w.Get(podKey("left")).GetDeletionTimestamp() == nil {
			t.Error("a pod stays on the witness")
		}
		if r := w.Agent.WhyObject(w.T.Context(), nodeKey("w")); r.Severity != messages.Severity_SEVERITY_OK || len(r.Causes) > 0 || !strings.Contains(r.Text, "is a witness") {
			t.Errorf("got %v, want a healthy witness", r)
		}
	})
}

func TestAWitnessKeepsItsTaintAndLabels(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addReadyNodes(w, "w")
		annotateNode(w, "w", witness.Annotation, "true")
		controltest.Update(w, nodeKey("w"), func(n *corev1.Node) { n.Labels, n.Spec.Taints = nil, nil })
		if n := w.Get(nodeKey("w")).(*corev1.Node); len(n.Spec.Taints) != 1 || !metav1.HasLabel(n.ObjectMeta, witness.RoleLabel) {
			t.Errorf("a witness has the taints %v and the labels %v", n.Spec.Taints, n.Labels)
		}
		controltest.Update(w, nodeKey("w"), func(n *corev1.Node) { n.Annotations = nil }) // as after a restore
		if n := w.Get(nodeKey("w")).(*corev1.Node); len(n.Spec.Taints)+len(n.Labels) > 0 {
			t.Errorf("another node has the taints %v and the labels %v", n.Spec.Taints, n.Labels)
		}
	})
}

// The nodes leader, n2 and n3 are at 10.0.0.1 to 10.0.0.3, and a LoadBalancer Service first gets their addresses. With
// a pool, the API gets the virtual IP 10.0.0.200 and web the next. The witness must announce neither, even when the
// other nodes are unreachable (w.Silence).
func TestAWitnessGetsNoAddresses(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, _ *lan) {
		annotateNode(w, "leader", witness.Annotation, "true")
		exposeOnAddress(w, "web", "")
		wantFloatingAddresses(w, "web", "10.0.0.2", "10.0.0.3")
		setPool(w, "n2", "10.0.0.200-10.0.0.209")
		w.Silence("n2", "n3")
		w.Advance(time.Minute)
		for _, ip := range []string{"10.0.0.200", "10.0.0.201"} {
			if got := holders(w, ip); len(got) != 1 || got[0] == "leader" {
				t.Errorf("%s is held by %v, want one node other than the witness", ip, got)
			}
		}
	})
}

// Requests to put the standby copy or the volume on the witness a must change nothing: the only two disks stay on b and
// c.
func TestAWitnessGetsNoVolumes(t *testing.T) {
	runWithDisks(t, map[string]string{"copySchedule": "@every 10s", "copyTo": "c"}, func(w *volumeWorld) {
		w.Advance(15 * time.Second)
		annotateNode(w.World, "a", witness.Annotation, "true")
		w.annotate("copy-to", "a")
		w.Advance(time.Minute)
		w.expectPrimaryAndStandby("b", "c")
		if got := w.Why(claimKey); !strings.Contains(got, "node a is a witness") {
			t.Errorf("why: %s", got)
		}
		w.submit(persistent.Move, "a")
		w.Advance(time.Minute)
		w.expectPrimaryAndStandby("b", "c")
		w.expectDisks(2)
	})
}
