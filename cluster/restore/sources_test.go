package restore

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dnsport"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/meshstate"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/restore/displaced"
)

// A restore takes what users have requested from the snapshot (saved). What it cannot roll back, such as the network,
// disks and backup locations, comes from the running cluster (present). A rehearsal is a trial restore from a
// read-only backup repository, which must not disturb the original cluster.
//
// system is the namespace kube-system. pod(name, node, phase), from restore_test.go, returns a pod in default.

// outcome is the state after a restore.
type outcome struct {
	*journal.State
	t        *testing.T
	warnings string
}

// restoreOver restores a snapshot in a cluster with another encryption key.
func restoreOver(t *testing.T, saved, present []api.Object) outcome {
	t.Helper()
	o := outcome{t: t}
	here := Here{Own: newKeys(t), Theirs: newKeys(t), Warn: func(w string) { o.warnings += w + "\n" }}
	var file bytes.Buffer
	encodeErr := stateWith(t, here.Theirs, saved...).Encode(&file)
	snapshot, err := journal.DecodeState(&file, here.Own.Decoder(api.Decode))
	if err := errors.Join(encodeErr, err); err != nil {
		t.Fatal(err)
	}
	changes, err := here.Amend(snapshot, stateWith(t, here.Own, present...))
	if err == nil {
		o.State, err = snapshot.Amended(changes)
	}
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// restoredAs returns the restored object with the key of like, or nil.
func restoredAs[T api.Object](o outcome, like T) (found T) {
	o.t.Helper()
	if r, ok := o.Get(api.KeyOf(like)); ok {
		object, err := r.Object()
		if err != nil {
			o.t.Fatal(err)
		}
		found = object.(T)
	}
	return found
}

func nodeAt(name, ip string) *corev1.Node {
	return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: ip}}}}
}

// The mesh is the WireGuard network between the nodes. The phase "" means that there is no Mesh object. A warning is
// due if the snapshot's cluster encrypted its traffic and the present one does not.
func TestARestoreNeverChangesTheMesh(t *testing.T) {
	meshInPhase := func(phase troupev1.MeshPhase) []api.Object {
		if phase == "" {
			return nil
		}
		return []api.Object{&troupev1.Mesh{ObjectMeta: metav1.ObjectMeta{Name: mesh.ObjectKey.Name}, Spec: troupev1.MeshSpec{Phase: phase}}}
	}
	encrypts := map[troupev1.MeshPhase]bool{"": false, troupev1.MeshOff: false, troupev1.MeshPreparing: true, troupev1.MeshOn: true, troupev1.MeshStopping: false}
	for saved := range encrypts {
		for present := range encrypts {
			got := restoreOver(t, meshInPhase(saved), meshInPhase(present))
			wantWarning := encrypts[saved] && !encrypts[present]
			if phase := meshstate.Phase(got.State); phase != present || strings.Contains(got.warnings, "wireguard on") != wantWarning {
				t.Errorf("%q restored over %q: phase %q, warnings %q; want the present phase, and a warning: %t", saved, present, phase, got.warnings, wantWarning)
			}
		}
	}
}

// kube-system gets the snapshot's UID, which identifies the cluster in backups, the present CA state, and the required
// features of both. The Secret is a dashboard session, which must not be restored.
func TestTheSystemNamespaceIsMerged(t *testing.T) {
	namespace := func(id string, f features.Feature) *corev1.Namespace {
		return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: system, UID: types.UID(id), Annotations: map[string]string{pki.StateAnnotation: id, features.Annotation: string(f)}}}
	}
	saved := namespace("saved", features.Ingress)
	session := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: system, Name: "troupe-dashboard-1"}}
	got := restoreOver(t, []api.Object{saved, session}, []api.Object{namespace("present", features.WireGuard)})
	if ns := restoredAs(got, saved); ns.UID != "saved" || pki.Published(got.State) != "present" || len(features.Enabled(got)) != 2 {
		t.Errorf("got %+v, want the saved UID, the present CA state and both features", ns.ObjectMeta)
	}
	if restoredAs(got, session) != nil {
		t.Error("a session that had ended is valid again")
	}
}

// The annotation selects port 53 for cluster DNS. The NetworkPolicies of a cluster without it may allow only port 7453.
func TestTheDNSPortComesFromTheSnapshotLikeItsPolicies(t *testing.T) {
	older := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: system}}
	newer := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: system, Annotations: map[string]string{dnsport.Annotation: "true"}}}
	for saved, present := range map[*corev1.Namespace]*corev1.Namespace{older: newer, newer: older} {
		got := restoredAs(restoreOver(t, []api.Object{saved}, []api.Object{present}), saved)
		if dnsport.IsStandard(got) != dnsport.IsStandard(saved) {
			t.Errorf("got %v, want %v", got.Annotations, saved.Annotations)
		}
	}
}

// repositories parses a comma-separated list of "NAME KEY LOCATION ro|rw". KEY is the backup repository's encryption
// key, and the location n:/y is a directory on node n.
func repositories(list string) (all []api.Object) {
	for text := range strings.SplitSeq(list, ",") {
		f := strings.Fields(text)
		s := &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: system, Name: persistent.RepositoryPrefix + f[0]},
			Data:       map[string][]byte{persistent.Key: []byte(f[1]), persistent.Location: []byte(f[2])},
		}
		persistent.SetRepositoryStatus(s, persistent.RepositoryStatus{ReadOnly: f[3] == "ro"})
		all = append(all, s)
	}
	return all
}

// A present repository keeps its location and mode, and takes the name that its key has in the snapshot. Those that
// only the snapshot has are added, so that no encryption key is lost. A present repository keeps its name if several
// saved ones have its key, and gets the suffix -restored if its name belongs to another key. In a rehearsal, the added
// repositories become read-only. The present cluster has no node n.
func TestARestoreKeepsThePresentRepositories(t *testing.T) {
	for name, c := range map[string]struct{ saved, present, want, warning string }{
		"rehearsal":           {"a k x rw", "a k y ro", "a k y ro", ""},
		"another name":        {"a k x rw", "b k y ro", "a k y ro", "now named a"},
		"another key":         {"a k x rw", "a l y rw", "a k x rw, a-restored l y rw", "now named a-restored"},
		"exchanged names":     {"a k x rw, b l y rw", "a l y ro, b k x ro", "a k x ro, b l y ro", "now named"},
		"shared key":          {"b k x rw", "a k y rw, b k z rw", "a k y rw, b k z rw", ""},
		"shared location":     {"a k x rw, b k x rw", "c k x ro", "a k x ro, b k x ro, c k x ro", "b is now read-only"},
		"second in rehearsal": {"a k x rw, b l y rw", "a k x ro", "a k x ro, b l y ro", "b is now read-only"},
		"rehearsal, no node":  {"a k x rw, b l n:/y rw", "a k x ro, c m z rw", "a k x ro, b l n:/y ro, c m z rw", "on node n"},
		"on a node that left": {"b l n:/y rw", "a k x rw", "a k x rw, b l n:/y rw", "on node n"},
	} {
		got, want := restoreOver(t, repositories(c.saved), repositories(c.present)), repositories(c.want)
		if n := len(got.List(api.Secrets, system)); n != len(want) || !got.warned(c.warning) {
			t.Errorf("%s: %d repositories, warnings %q; want %d and %q", name, n, got.warnings, len(want), c.warning)
		}
		for _, o := range want {
			w := o.(*corev1.Secret)
			if s := restoredAs(got, w); s == nil || !maps.EqualFunc(s.Data, w.Data, bytes.Equal) || isReadOnly(s) != isReadOnly(w) {
				t.Errorf("%s: got %v, want %v", name, s, w)
			}
		}
	}
}

// State snapshots go to the oldest repository, so the re-created one must get its saved creation time back.
func TestStateSnapshotsStayInTheirRepository(t *testing.T) {
	saved, present := repositories("state k x rw, data l y rw"), repositories("state k x rw")
	for i, o := range slices.Concat(saved, present) {
		o.SetCreationTimestamp(metav1.Unix(int64(i+1), 0))
	}
	got := restoreOver(t, saved, present)
	var all []*corev1.Secret
	for _, o := range saved {
		all = append(all, restoredAs(got, o.(*corev1.Secret)))
	}
	if name := persistent.RepositoryName(persistent.StateRepository(all)); name != "state" {
		t.Errorf("state snapshots go to repository %s, want state", name)
	}
}

// warned reports whether a warning contains text, or that there is none if text is empty.
func (o outcome) warned(text string) bool {
	return strings.Contains(o.warnings, text) && (text == "") == (o.warnings == "")
}

// Floating addresses are virtual IPs that one node holds at a time. Saved addresses return to their owners if the pool
// is usable here, but none changes its node. want lists "OWNER ADDRESS NODE;".
func TestFloatingAddressesMustFitThePresentCluster(t *testing.T) {
	// table allocates NETWORK.200, .201 and so on to the owners, all on the node holder.
	table := func(network, holder string, owners ...floating.Owner) api.Object {
		pool, err := floating.ParsePool(network + ".200-" + network + ".209")
		if err != nil {
			t.Fatal(err)
		}
		table, addresses := floating.Table{Pool: pool}, slices.Collect(pool.All())
		for i, owner := range owners {
			table.Allocations = append(table.Allocations, floating.Allocation{Address: addresses[i], Owner: owner, Node: holder, Subnet: netip.MustParsePrefix(network + ".0/24")})
		}
		return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: system, Name: floating.Key.Name}, Data: table.Data()}
	}
	saved := append(repositories("a k x rw"), table("10.0.1", "old", floating.API, "service/a/b", floating.Ingress))
	near, far := nodeAt("new", "10.0.1.1"), nodeAt("new", "10.0.2.1")
	for name, c := range map[string]struct {
		present       []api.Object
		want, warning string
	}{
		"same subnet":    {[]api.Object{near}, "api 10.0.1.200 old;service/a/b 10.0.1.201 old;ingress 10.0.1.202 old;", ""},
		"another subnet": {[]api.Object{far}, "", "outside the nodes' subnets"},
		"rehearsal":      {append(repositories("a k x ro"), near), "", "still uses it"},
		"another pool":   {[]api.Object{far, table("10.0.2", "new", floating.API)}, "api 10.0.2.200 new;", "pool stays"},
		"same pool": {
			[]api.Object{near, table("10.0.1", "new", floating.API, floating.Ingress)},
			"api 10.0.1.200 new;service/a/b 10.0.1.201 new;ingress 10.0.1.202 old;", "",
		},
	} {
		got := restoreOver(t, saved, c.present)
		var allocations strings.Builder
		for _, a := range floating.Read(got.State).Allocations {
			fmt.Fprintf(&allocations, "%s %s %s;", a.Owner, a.Address, a.Node)
		}
		if allocations.String() != c.want || !got.warned(c.warning) {
			t.Errorf("%s: got %q, warnings %q; want %q and %q", name, &allocations, got.warnings, c.want, c.warning)
		}
	}
}

// volumeOn returns a built-in volume of the PVC default/data, with its data on the disk "disk-NODE".
func volumeOn(name, node, size string, phase corev1.PersistentVolumePhase) *corev1.PersistentVolume {
	v := &corev1.PersistentVolume{ObjectMeta: persistent.Meta(name), Status: corev1.PersistentVolumeStatus{Phase: phase}}
	v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "default", Name: "data"}
	v.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)}
	return persistent.With(v, persistent.Status{Place: persistent.Place{Node: node, Disk: "disk-" + node}})
}

// Since the snapshot, the volume has failed over from node a to b, and has grown.
func TestVolumesKeepTheirPresentData(t *testing.T) {
	user := pod("db", "a", corev1.PodRunning)
	user.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	before, after := volumeOn("data", "a", "1Gi", corev1.VolumeBound), volumeOn("data", "b", "2Gi", corev1.VolumeBound)
	persistent.Ask(before, persistent.Request{Verb: persistent.FailOver})
	// A released volume deletes its disk when it expires. stale is the copy left on a, and adopted is the snapshot's
	// record of the disk on b, which now has the live data. newer was created after the snapshot.
	stale, adopted := volumeOn("former", "a", "1Gi", corev1.VolumeReleased), volumeOn("adopted", "b", "1Gi", corev1.VolumeReleased)
	newer := volumeOn("newer", "c", "1Gi", corev1.VolumeBound)
	got := restoreOver(t, []api.Object{user, before, adopted}, []api.Object{nodeAt("a", ""), nodeAt("b", ""), after, stale, newer})

	if v := restoredAs(got, before); v.Spec.String() != after.Spec.String() || !maps.Equal(v.Annotations, after.Annotations) {
		t.Errorf("got %v, want %v", v, after)
	}
	if node := restoredAs(got, user).Spec.NodeName; node != "" {
		t.Errorf("the pod is bound to node %s, which has stale data", node)
	}
	for v, want := range map[*corev1.PersistentVolume]bool{stale: true, adopted: false, newer: false} { // the last two would expire with live data
		if exists := restoredAs(got, v) != nil; exists != want {
			t.Errorf("volume %s exists: %v, want %v", v.Name, exists, want)
		}
	}
}

// The snapshot has the volume on disk-a, and it has since moved to disk-b. The present disk wins, unless the deletion
// has already removed it from the volume's status.
func TestTheDiskOfAMovedVolumeAroundADeletion(t *testing.T) {
	moved := volumeOn("data", "b", "1Gi", corev1.VolumeBound)
	marked := moved.DeepCopy()
	marked.DeletionTimestamp = new(metav1.Unix(1, 0))
	for name, c := range map[string]struct {
		saved   corev1.PersistentVolumePhase
		present api.Object
		want    string
	}{
		"marked for deletion": {corev1.VolumeBound, marked, "disk-b"},
		"finalized":           {corev1.VolumeBound, persistent.With(marked, persistent.Status{}), "disk-a"},
		"undeleted":           {corev1.VolumeReleased, moved, "disk-b"},
	} {
		saved := volumeOn("data", "a", "1Gi", c.saved)
		got := restoreOver(t, []api.Object{saved}, []api.Object{c.present})
		if _, status := builtInVolume(restoredAs(got, saved)); status.Disk != c.want {
			t.Errorf("%s: got disk %q, want %q", name, status.Disk, c.want)
		}
	}
}

// A released volume deletes its disk when it expires. If it has been in use again since the snapshot, it must be
// retained, also when the same snapshot is restored twice.
func TestAnUndeletedVolumeDoesNotExpire(t *testing.T) {
	saved := volumeOn("data", "a", "1Gi", corev1.VolumeReleased)
	for present, want := range map[*corev1.PersistentVolume]bool{
		saved: false,
		volumeOn("data", "a", "1Gi", corev1.VolumeBound):    true,
		volumeOn("data", "b", "1Gi", corev1.VolumeBound):    true,
		volumeOn("adopter", "a", "1Gi", corev1.VolumeBound): true,
	} {
		for round := range 2 {
			v := restoredAs(restoreOver(t, []api.Object{saved}, []api.Object{present}), saved)
			if retained := v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain; retained != want {
				t.Errorf("restore %d over %v: retained is %v, want %v", round+1, present, retained, want)
			}
			present = v
		}
	}
}

// An at-most-once pod must never run twice. A present one therefore keeps its object until it has stopped. Meanwhile,
// a saved one in its namespace waits as Pending, or is left for its controller to re-create. The present pod keeps
// running only if the snapshot has a pod with the same name and controller.
func TestNoAtMostOncePodStartsBesideAPresentOne(t *testing.T) {
	atMostOncePod := func(name, node string, controller types.UID) *corev1.Pod {
		p := pod(name, node, corev1.PodRunning)
		p.UID, p.Annotations = types.UID(name+node), map[string]string{api.AtMostOnceAnnotation: "true"}
		p.Spec.TerminationGracePeriodSeconds = new(int64(0))
		if controller != "" {
			p.OwnerReferences = []metav1.OwnerReference{{UID: controller, Controller: new(true)}}
		}
		return p
	}
	unrelated := atMostOncePod("y", "b", "")
	unrelated.Namespace = "other"
	for name, c := range map[string]struct {
		saved, present *corev1.Pod
		want, warning  string
	}{
		"unchanged":                 {atMostOncePod("x", "a", ""), atMostOncePod("x", "a", ""), "x runs on a;", ""},
		"no controller":             {atMostOncePod("x", "a", ""), atMostOncePod("y", "b", ""), "x waits for a;y stops on b;", ""},
		"same controller":           {atMostOncePod("x", "a", "1"), atMostOncePod("y", "b", "1"), "y stops on b;", ""},
		"new controller":            {atMostOncePod("x", "a", "1"), atMostOncePod("y", "b", "2"), "y stops on b;", ""},
		"same name":                 {atMostOncePod("x", "a", "1"), atMostOncePod("x", "b", "1"), "x runs on b;", ""},
		"same name, no controller":  {atMostOncePod("x", "a", ""), atMostOncePod("x", "b", ""), "x runs on b;", "was not restored"},
		"same name, new controller": {atMostOncePod("x", "a", "1"), atMostOncePod("x", "b", "2"), "x stops on b;", ""},
		"another namespace":         {atMostOncePod("x", "a", ""), unrelated, "x runs on a;y stops on b;", ""},
	} {
		got := restoreOver(t, []api.Object{c.saved}, []api.Object{nodeAt("a", ""), nodeAt("b", ""), c.present})
		var states []string
		for _, like := range []*corev1.Pod{c.saved, c.present} {
			switch p := restoredAs(got, like); {
			case p == nil:
			case p.Spec.NodeName == "":
				states = append(states, p.Name+" waits for "+p.Spec.NodeSelector[corev1.LabelHostname]+";")
			case displaced.MayBeRunning(p):
				states = append(states, p.Name+" stops on "+p.Spec.NodeName+";")
			default:
				states = append(states, p.Name+" runs on "+p.Spec.NodeName+";")
			}
		}
		if text := strings.Join(slices.Compact(states), ""); text != c.want || !got.warned(c.warning) {
			t.Errorf("%s: got %q, warnings %q; want %q and %q", name, text, got.warnings, c.want, c.warning)
		}
	}
}
