package restarts

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/meshstate"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// Four operations restart the agents in turn. In order of precedence, they are an upgrade, a change of the WireGuard
// mesh, a change of IPv6, and a switch of the Kubernetes version. Conflict says whether an operation may begin, and
// Blocker whether a node may restart now.

// statusOf parses nodes such as "s1:down:trial w1". The names of servers begin with "s". The flags mean that the node
// is unreachable (down), is trying a new release (trial), has its address in the mesh (meshed), still serves the older
// Kubernetes version (emulating), or has yet to restart for IPv6 (ipv6).
func statusOf(t *testing.T, phase troupev1.MeshPhase, nodes string) Status {
	t.Helper()
	empty := journal.NewState(api.Decode)
	network := &troupev1.ClusterNetwork{
		TypeMeta:   metav1.TypeMeta{APIVersion: troupev1.GroupVersion.String(), Kind: "ClusterNetwork"},
		ObjectMeta: metav1.ObjectMeta{Name: troupev1.ClusterNetworkName},
	}
	confirmed := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
		Name: features.Holder.Name, Annotations: map[string]string{features.Annotation: kubeversion.Latest.Feature()},
	}}
	objects := []api.Object{confirmed, network, meshstate.SetPhase(empty, phase).Object}
	for i, word := range strings.Fields(nodes) {
		name, flags, _ := strings.Cut(word, ":")
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{pki.MachineAnnotation: name}}}
		n.Spec.PodCIDR = fmt.Sprintf("10.244.%d.0/24", i)
		if name[0] == 's' {
			n.Annotations[api.JournalAnnotation] = name
		}
		for flag := range strings.SplitSeq(flags, ":") {
			switch flag {
			case "down":
				n.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeUnreachable}}
			case "trial":
				n.Annotations[liveness.UpgradeAnnotation] = "1m"
			case "meshed":
				n.Annotations[api.AddressAnnotation] = netip.AddrPortFrom(mesh.Address(mesh.PodCIDR(n)), 7420).String()
			case "emulating":
				n.Annotations[kubeversion.Annotation] = kubeversion.Oldest.String()
			case "ipv6":
				network.Spec.Restarting = append(network.Spec.Restarting, name)
			}
		}
		objects = append(objects, n)
	}
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for _, o := range objects {
		value, err := api.Encode(o)
		if err != nil {
			t.Fatal(err)
		}
		e.Changes = append(e.Changes, journal.Change{Key: api.KeyOf(o), Value: value})
	}
	state, err := empty.Apply(1, e)
	if err != nil {
		t.Fatal(err)
	}
	return Read(state)
}

// In the phase MeshOn, the mesh waits for the nodes that are not meshed yet, and in MeshStopping for those that still
// are. The cases with "down" check that an unreachable node does not keep its operation in progress.
func TestOperationsExcludeEachOther(t *testing.T) {
	for _, c := range []struct {
		phase   troupev1.MeshPhase
		nodes   string
		running Operation // which waits for w1; "" if none is in progress
	}{
		{troupev1.MeshOff, "s1 w1", ""},
		{troupev1.MeshOff, "s1 w1:trial", Upgrade},
		{troupev1.MeshOff, "s1 w1:trial:down", ""},
		{troupev1.MeshOff, "s1 w1:ipv6", IPv6},
		{troupev1.MeshOff, "s1 w1:emulating", Kubernetes},
		{troupev1.MeshPreparing, "w1", WireGuard},
		{troupev1.MeshOn, "s1:meshed w1", WireGuard},
		{troupev1.MeshOn, "s1:meshed w1:down", ""},
		{troupev1.MeshOn, "s1:meshed w1:meshed", ""},
		{troupev1.MeshStopping, "s1 w1:meshed", WireGuard},
		{troupev1.MeshStopping, "s1 w1:meshed:down", ""},
		{troupev1.MeshStopping, "s1 w0:meshed:down w1:meshed", WireGuard},
		{troupev1.MeshOff, "s1 s2 s3:ipv6:down", ""},
	} {
		for _, op := range Operations {
			var want error
			if c.running != "" && c.running != op {
				want = BusyError{c.running, "w1"}
			}
			if got := statusOf(t, c.phase, c.nodes).Conflict(op); !errors.Is(got, want) {
				t.Errorf("%s with %v: got %v, want %v", op, c, got, want)
			}
		}
	}
}

func TestAStalledMeshCanBeReversedWhileIPv6WaitsForIt(t *testing.T) {
	for _, phase := range []troupev1.MeshPhase{troupev1.MeshOn, troupev1.MeshStopping} {
		s := statusOf(t, phase, "s1:meshed:ipv6 w1")
		if blocker, conflict := s.Blocker(IPv6, "s1"), s.Conflict(WireGuard); blocker == nil || conflict != nil {
			t.Errorf("%s: IPv6 is blocked by %v, and WireGuard by %v; want only IPv6 blocked", phase, blocker, conflict)
		}
	}
}

// The mesh is on, so s1 also has to restart for WireGuard unless it is meshed. Precedence decides.
func TestOneOfSimultaneousOperationsProceeds(t *testing.T) {
	for nodes, want := range map[string]Operation{"s1:ipv6:trial": Upgrade, "s1:ipv6": WireGuard, "s1:ipv6:meshed": IPv6} {
		s := statusOf(t, troupev1.MeshOn, nodes)
		for _, op := range Operations {
			if proceeds := s.WaitsFor(op, "s1") && s.Blocker(op, "s1") == nil; proceeds != (op == want) {
				t.Errorf("%s: %s proceeds: %t; want only %s to proceed", nodes, op, proceeds, want)
			}
		}
	}
}

// One or two servers lose their quorum in any restart, so they need only be up.
func TestRestartsKeepTheQuorum(t *testing.T) {
	for nodes, want := range map[string]error{ // the first node restarts
		"s1":                       nil,
		"s1 s2":                    nil,
		"s1 s2 s3 w1:down":         nil,
		"s1:down s2 s3":            nil,
		"w1 s1 s2 s3:down":         nil,
		"s1 s2 s3 s4 s5:down":      nil,
		"s1 s2 s3:down":            QuorumError{"s3"},
		"s1 s2 s3 s4:down":         QuorumError{"s4"},
		"s1 s2 s3 s4:down s5:down": QuorumError{"s4"},
		"s1 s2:trial s3":           BusyError{Upgrade, "s2"},
	} {
		for _, op := range Operations {
			if got := statusOf(t, troupev1.MeshOff, nodes).Blocker(op, nodes[:2]); !errors.Is(got, want) {
				t.Errorf("%s with %s: got %v, want %v", op, nodes, got, want)
			}
		}
	}
}

func TestServersSwitchTheKubernetesVersionOneAtATime(t *testing.T) {
	for nodes, want := range map[string]string{
		"s1:emulating s2:emulating s3:emulating":          "s1",
		"s1 s2:emulating s3:emulating":                    "s2",
		"s1 s2 s3":                                        "",
		"s1:emulating:down s2:emulating s3:emulating":     "", // a restart would cost the quorum
		"s1:emulating:down s2:emulating s3 s4 s5":         "s2",
		"s1:emulating s2:emulating s3:emulating w1:trial": "",
	} {
		status := statusOf(t, troupev1.MeshOff, nodes)
		for _, name := range status.servers {
			if got := status.HasTurn(Kubernetes, name); got != (name == want) {
				t.Errorf("%s: %s has its turn: %t, but it should be that of %q", nodes, name, got, want)
			}
		}
	}
}
