package features

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A cluster may begin to use a feature only if all agents list it in their Nodes' status.declaredFeatures. Declared
// returns the complete list of this release. The features in use are recorded in an annotation of Holder, the
// kube-system Namespace.

// Values of a Node's kubeletVersion. A legacy agent predates declared features, so it supports none, whatever its Node
// still lists from before a downgrade.
const legacy, current = "v1.36.3+troupe", "v1.36.3+troupe.v0.2.0"

func node(name, version string, declared ...string) *corev1.Node {
	return &corev1.Node{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, ObjectMeta: metav1.ObjectMeta{Name: name},
		Status: corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{KubeletVersion: version}, DeclaredFeatures: declared},
	}
}

// replica returns a cluster state with the nodes. enabled lists the features in use, separated by commas.
func replica(t *testing.T, enabled string, nodes ...api.Object) *journal.State {
	t.Helper()
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for _, o := range append(nodes, &corev1.Namespace{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"},
		ObjectMeta: metav1.ObjectMeta{Name: Holder.Name, Annotations: map[string]string{Annotation: enabled}},
	}) {
		value, err := api.Encode(o)
		if err != nil {
			t.Fatal(err)
		}
		e.Changes = append(e.Changes, journal.Change{Key: api.KeyOf(o), Value: value})
	}
	s, err := journal.NewState(api.Decode).Apply(1, e)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Nodes without an agent, and those that have not declared their features yet, do not block a feature.
func TestCheckNamesTheNodesToUpgrade(t *testing.T) {
	r := replica(t, "",
		node("current", current, Declared()...),
		node("joining", current),
		node("no-agent", ""),
		node("downgraded", legacy, Declared()...),
		node("legacy", legacy),
		node("older", current, string(CARotation)),
	)
	for f, want := range map[Feature]string{
		CARotation:     "nodes downgraded, legacy do not support CA rotation: upgrade",
		UserNamespaces: "nodes downgraded, legacy, older do not support hostUsers: false: upgrade",
	} {
		if err := Check(r, f); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", f, err, want)
		}
	}
}

func TestTheErrorIsShortInALargeCluster(t *testing.T) {
	var nodes []api.Object
	for i := range 100 {
		nodes = append(nodes, node(fmt.Sprintf("n%02d", i), legacy))
	}
	if err := Check(replica(t, "", nodes...), CARotation); err == nil || !strings.Contains(err.Error(), "n09 and 90 more do not") {
		t.Errorf("got %v, want ten names and a count of the other 90", err)
	}
}

// Enable records the first use of a feature if all nodes support it. After that it no longer checks them.
func TestEnable(t *testing.T) {
	var unsupported *UnsupportedError
	if changes, err := Enable(replica(t, "", node("a", legacy)), CARotation); changes != nil || !errors.As(err, &unsupported) {
		t.Errorf("with an old node: got %v, %v; want only an UnsupportedError", changes, err)
	}
	changes, err := Enable(replica(t, string(UserNamespaces), node("a", current, Declared()...)), CARotation)
	if err != nil || len(changes) != 1 || changes[0].Version == 0 {
		t.Fatalf("with current nodes: got %v, %v; want one change with a version precondition", changes, err)
	}
	enabled := changes[0].Object.GetAnnotations()[Annotation]
	if want := "Troupe/caRotation,Troupe/userNamespaces"; enabled != want {
		t.Errorf("annotation %q, want %q", enabled, want)
	}
	r := replica(t, enabled, node("a", legacy))
	if changes, err := Enable(r, CARotation); changes != nil || err != nil || !IsEnabled(r, CARotation) {
		t.Errorf("a second time: got %v, %v; want no change and no error", changes, err)
	}
}

// CheckVersion checks another node's agent. CheckAgent checks this agent against the features in use, of which
// Troupe/future stands for one from a later release.
func TestAgentsThatAreTooOld(t *testing.T) {
	used, newer := replica(t, string(CARotation)), replica(t, "Troupe/caRotation,Troupe/future")
	if err := errors.Join(CheckVersion(node("joining", current)), CheckVersion(node("current", current, Declared()...)), CheckAgent(used, "the cluster")); err != nil {
		t.Error(err)
	}
	// Both lack ScaleToZero, the newest feature of the oldest supported release.
	for _, n := range []*corev1.Node{node("legacy", legacy), node("older", current, string(CARotation))} {
		if err := CheckVersion(n); err == nil || !strings.Contains(err.Error(), "too old for this cluster") {
			t.Errorf("node %s: got %v, want an error that it is too old", n.Name, err)
		}
	}
	if err := CheckAgent(newer, "the cluster"); err == nil || !strings.Contains(err.Error(), "too old for the cluster, which uses Troupe/future:") {
		t.Errorf("got %v, want an error that names the unknown feature", err)
	}
}

func TestFeaturesAreValidAndDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range Declared() {
		if !regexp.MustCompile(`^Troupe/[a-z][a-zA-Z0-9]*$`).MatchString(name) {
			t.Errorf("%s is not of the form Troupe/lowerCamelCase", name)
		}
		if !strings.Contains(string(page), "`"+name+"`") {
			t.Errorf("docs/reference/compatibility.md does not list %s", name)
		}
	}
	if !slices.IsSorted(Declared()) {
		t.Errorf("not sorted: %v", Declared())
	}
}

func TestEveryKubernetesVersionHasAFeature(t *testing.T) {
	for m := kubeversion.Oldest + 1; m <= kubeversion.Latest; m++ {
		// Without arguments, With returns the features that every agent declares.
		if !slices.Contains(With(), m.Feature()) {
			t.Errorf("agents do not declare %s", m.Feature())
		}
	}
}

func TestOnlyNodesWithTheClustersKubernetesVersionCanJoin(t *testing.T) {
	// An upgraded cluster requires Kubernetes 1.37 only after that version has been confirmed.
	upgraded, confirmed := replica(t, ""), replica(t, string(Kubernetes137))
	older, newer := node("older", "v1.36.8+troupe.v0.2.0"), node("newer", "v1.37.2+troupe.v0.3.0")
	if err := errors.Join(CheckJoin(upgraded, older), CheckJoin(upgraded, newer), CheckJoin(confirmed, newer)); err != nil {
		t.Error(err)
	}
	if err := CheckJoin(confirmed, older); err == nil || !strings.Contains(err.Error(), "too old for this cluster's Kubernetes 1.37") {
		t.Errorf("an older node in a confirmed cluster: %v, want an error that it is too old", err)
	}
}
