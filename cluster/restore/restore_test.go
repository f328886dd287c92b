package restore

import (
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
)

// Here describes the cluster in which a snapshot is restored. Own has its keys for Secrets, and Theirs those of the
// snapshot. Amend returns the changes that adapt the snapshot.

func newKeys(t *testing.T) *seal.Sealer {
	t.Helper()
	s, err := seal.Load(filepath.Join(t.TempDir(), "seal.key"))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// stateWith returns a state with these objects, with Secrets encrypted by s.
func stateWith(t *testing.T, s *seal.Sealer, objects ...api.Object) *journal.State {
	t.Helper()
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for _, o := range objects {
		value, err := api.Encode(o)
		if err != nil {
			t.Fatal(err)
		}
		e.Changes = append(e.Changes, journal.Change{Key: api.KeyOf(o), Value: s.Seal(api.KeyOf(o), value), Index: api.Indexes(o)})
	}
	state, err := journal.NewState(s.Decoder(api.Decode)).Apply(1, e)
	if err != nil {
		t.Fatal(err)
	}
	return state
}

func pod(name, node string, phase corev1.PodPhase) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: "old"},
		Spec:       corev1.PodSpec{NodeName: node},
		Status:     corev1.PodStatus{Phase: phase, PodIP: "10.1.0.2"},
	}
}

// Secrets are re-encrypted. A running pod whose node is not in this cluster becomes Pending with a new UID, so that it
// is scheduled again. The other pods stay as they are.
func TestASnapshotIsAdaptedToAnotherCluster(t *testing.T) {
	theirs, own := newKeys(t), newKeys(t)
	node := func(name string) *corev1.Node { return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}} }
	password := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "password"}, Data: map[string][]byte{"a": []byte("b")}}
	service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}, Spec: corev1.ServiceSpec{ClusterIPs: []string{"10.96.0.7"}}}
	saved := stateWith(t, theirs, node("gone"), node("here"), password, service,
		pod("stays", "here", corev1.PodRunning), pod("moves", "gone", corev1.PodRunning), pod("done", "gone", corev1.PodSucceeded), pod("waits", "", corev1.PodPending))
	now := stateWith(t, own, node("here"))
	here := Here{Services: netip.MustParsePrefix("10.96.0.0/20"), Own: own, Theirs: theirs}

	changes, err := here.Amend(saved, now)
	if err != nil {
		t.Fatal(err)
	}
	got := stateWith(t, own) // decrypts with this cluster's keys
	for _, resource := range []string{"nodes", "pods", "secrets", "services"} {
		for _, r := range saved.List(resource, "") {
			changes = append([]journal.Change{{Key: r.Key, Value: r.Value, Index: r.Index}}, changes...)
		}
	}
	got, err = got.Apply(1, journal.Entry{Epoch: got.Epoch(), Base: got.Seq(), Changes: changes})
	if err != nil {
		t.Fatal(err)
	}
	object := func(resource, name string) api.Object {
		t.Helper()
		r, ok := got.Get(api.Key{Resource: resource, Namespace: "default", Name: name})
		if !ok {
			t.Fatalf("%s %s is not there", resource, name)
		}
		o, err := r.Object()
		if err != nil {
			t.Fatal(err)
		}
		return o
	}
	if s := object("secrets", "password").(*corev1.Secret); string(s.Data["a"]) != "b" {
		t.Errorf("the secret holds %q, want a=b", s.Data)
	}
	for name, node := range map[string]string{"stays": "here", "moves": "", "done": "gone", "waits": ""} {
		p := object("pods", name).(*corev1.Pod)
		if p.Spec.NodeName != node || (p.UID == "old") != (name != "moves") {
			t.Errorf("pod %s is on node %q with UID %s; want node %q, and a new UID only if it moves", name, p.Spec.NodeName, p.UID, node)
		}
		if name == "moves" && (p.Status.Phase != corev1.PodPending || p.Status.PodIP != "") {
			t.Errorf("pod %s has the status %+v, want Pending without an IP", name, p.Status)
		}
	}
	if bound := got.Index(api.OnNode("gone"), "pods"); len(bound) != 1 {
		t.Errorf("%d pods are found on the node that is gone, want only the finished one", len(bound))
	}

	refused := func(why string, here Here, want ...string) {
		t.Helper()
		_, err := here.Amend(saved, now)
		for _, w := range want {
			if err == nil || !strings.Contains(err.Error(), w) {
				t.Errorf("%s: missing or wrong error: %v", why, err)
			}
		}
	}
	refused("without the keys", Here{Services: here.Services, Own: own}, "default/password", "--seal-key")
	refused("with the wrong keys", Here{Services: here.Services, Own: own, Theirs: newKeys(t)}, "default/password", "--seal-key")
	refused("with another Service CIDR", Here{Services: netip.MustParsePrefix("10.97.0.0/20"), Own: own, Theirs: theirs}, "default/web", "10.96.0.7", "--service-cidr")
}

// The volume of a deleted PVC is kept for a period that begins at Trimmed. It may have been undeleted since the
// snapshot, so it must not expire right after the restore.
func TestRetentionOfDeletedVolumesRestarts(t *testing.T) {
	own := newKeys(t)
	place := persistent.Place{Node: "here", Disk: "disk-1"}
	deleted := persistent.With(&corev1.PersistentVolume{ObjectMeta: persistent.Meta("old")}, persistent.Status{Place: place, Trimmed: time.Unix(1000, 0)})
	changes, err := Here{Own: own}.Amend(stateWith(t, own, deleted), stateWith(t, own))
	if err != nil || len(changes) != 1 {
		t.Fatalf("%d changes, %v; want one change", len(changes), err)
	}
	o, err := api.Decode(changes[0].Key, changes[0].Value, 1)
	if err != nil {
		t.Fatal(err)
	}
	if s, err := persistent.StatusOf(o.(*corev1.PersistentVolume)); err != nil || !s.Trimmed.IsZero() || s.Place != place {
		t.Errorf("got %+v, %v; want the same disk with its retention reset", s, err)
	}
}

// The table maps the present cluster's IPv6 ranges to a part of the expected error. Only the snapshot's own ranges are
// accepted, and no error may advise purging the node.
func TestADualStackSnapshotNeedsItsRanges(t *testing.T) {
	own, prefix := newKeys(t), netip.MustParsePrefix
	options := clusternet.Options{Pods6: prefix("fd77:1::/56"), Services6: prefix("fd77:2::/112")}
	network := &troupev1.ClusterNetwork{
		TypeMeta: metav1.TypeMeta{APIVersion: troupev1.GroupVersion.String(), Kind: "ClusterNetwork"}, ObjectMeta: metav1.ObjectMeta{Name: troupev1.ClusterNetworkName},
	}
	network.Spec.SetOptions(options)
	service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}, Spec: corev1.ServiceSpec{ClusterIPs: []string{"10.96.0.7", "fd77:2::7"}}}
	for here, want := range map[clusternet.Options]string{
		options: "",
		{}:      "fd77:1::/56 added to --pod-cidr",
		{Pods6: prefix("fd99::/56"), Services6: options.Services6}: "restore it on a new node",
	} {
		_, err := Here{Services: prefix("10.96.0.0/16"), Network: here, Own: own}.Amend(stateWith(t, own, network, service), stateWith(t, own))
		if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "purge")) {
			t.Errorf("%+v: got %v, want %q", here, err, want)
		}
	}
}
