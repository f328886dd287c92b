package join

import (
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// stateWith returns a state with these objects.
func stateWith(t *testing.T, objects ...api.Object) *journal.State {
	t.Helper()
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for _, o := range objects {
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

// A restore does not roll back which hosts are members. The current Nodes stay, and regain only the user's labels and
// taints from the snapshot. Join tokens are dropped, because they may have been used. Amend returns the changes that
// adapt the snapshot (saved) to the running cluster (now).
func TestARestoreKeepsMembership(t *testing.T) {
	node := func(name, machine string, labels map[string]string, taints ...string) *corev1.Node {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels, Annotations: map[string]string{pki.MachineAnnotation: machine}}}
		for _, key := range taints {
			n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: key, Effect: corev1.TaintEffectNoExecute})
		}
		return n
	}
	secret := func(name string) *corev1.Secret {
		return &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: name}}
	}
	saved := stateWith(t,
		node("rebuilt", "old", map[string]string{"disk": "ssd", "arch": "arm64", serverLabel: "", api.PodNetworkLabel: "cni"}, "dedicated", "kept", corev1.TaintNodeUnreachable),
		node("removed", "removed", nil), secret(tokenPrefix+"used"), secret("password"))
	now := stateWith(t, node("rebuilt", "new", map[string]string{"arch": "amd64"}, "kept"), node("joined", "joined", nil), secret(tokenPrefix+"other"))
	changes, err := Amend(saved, now)
	if err != nil {
		t.Fatal(err)
	}
	got, err := saved.Apply(1, journal.Entry{Epoch: saved.Epoch(), Base: saved.Seq(), Changes: changes})
	if err != nil {
		t.Fatal(err)
	}
	nodes := map[string]*corev1.Node{}
	for _, r := range got.List("nodes", "") {
		o, err := r.Object()
		if err != nil {
			t.Fatal(err)
		}
		nodes[r.Key.Name] = o.(*corev1.Node)
	}
	if names := slices.Sorted(maps.Keys(nodes)); !slices.Equal(names, []string{"joined", "rebuilt"}) {
		t.Fatalf("got the Nodes %v, want joined and rebuilt", names)
	}
	// The present machine ID and arch label win. The server and pod network labels and the unreachable taint are the
	// system's, so they do not return.
	want := node("rebuilt", "new", map[string]string{"disk": "ssd", "arch": "amd64"}, "kept", "dedicated")
	n := nodes["rebuilt"]
	if d := cmp.Diff(want.Annotations, n.Annotations) + cmp.Diff(want.Labels, n.Labels) + cmp.Diff(want.Spec, n.Spec); d != "" {
		t.Error(d)
	}
	if left := got.List(api.Secrets, ""); len(left) != 1 || left[0].Key.Name != "password" {
		t.Errorf("got the Secrets %v, want only password", left)
	}
}
