package member

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestOnlyTheOnlyServerKeepsItsPodsWithoutANode(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}, Spec: corev1.PodSpec{NodeName: "s1"}}
	state := must.Get(journal.NewState(api.Decode).Apply(1, journal.Entry{
		Epoch:   journal.Epoch{Incarnation: 1, Term: 1},
		Changes: []journal.Change{{Key: api.KeyOf(pod), Value: must.Get(api.Encode(pod))(t), Index: api.Indexes(pod)}},
	}))(t)
	for isOnlyServer, want := range map[bool]int{true: 1, false: 0} {
		pods, _, err := newMemberFeed(journal.NewHub(state), "s1", func() bool { return isOnlyServer }).Pods()
		if err != nil || len(pods) != want {
			t.Errorf("only server=%t: got %d pods and the error %v, want %d pods", isOnlyServer, len(pods), err, want)
		}
	}
}

func TestARestoredNodeKeepsItsSubnetIfThatIsFree(t *testing.T) {
	withSubnet := func(cidr string) *corev1.Node {
		return &corev1.Node{Spec: corev1.NodeSpec{PodCIDR: cidr, PodCIDRs: []string{cidr}}}
	}
	for _, c := range []struct {
		name           string
		deleted, other *corev1.Node
		want           corev1.NodeSpec
	}{
		{"free", withSubnet("10.1.2.0/24"), withSubnet("10.1.1.0/24"), withSubnet("10.1.2.0/24").Spec},
		{"taken", withSubnet("10.1.2.0/24"), withSubnet("10.1.2.0/24"), corev1.NodeSpec{}},
		{"never seen", nil, withSubnet("10.1.1.0/24"), corev1.NodeSpec{}},
	} {
		node := &corev1.Node{}
		keepPodCIDRs(node, c.deleted, []*corev1.Node{c.other})
		if node.Spec.PodCIDR != c.want.PodCIDR || !slices.Equal(node.Spec.PodCIDRs, c.want.PodCIDRs) {
			t.Errorf("%s: got the subnets %q, want %q", c.name, node.Spec.PodCIDRs, c.want.PodCIDRs)
		}
	}
}

// The Node is checked once a second, so it can be changed and deleted between two checks.
func TestADeletedNodeIsRestoredFromItsLastVersion(t *testing.T) {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "s1"}}
	apply := func(s *journal.State, value []byte) *journal.State {
		return must.Get(s.Apply(1, journal.Entry{
			Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Base: s.Seq(), Changes: []journal.Change{{Key: api.KeyOf(node), Value: value}},
		}))(t)
	}
	checked := apply(journal.NewState(api.Decode), must.Get(api.Encode(node))(t))
	node.Labels = map[string]string{"disk": "ssd"}
	labelled := apply(checked, must.Get(api.Encode(node))(t))
	if got := lastVersion("s1", checked, apply(labelled, nil)); got == nil || got.Labels["disk"] != "ssd" {
		t.Errorf("got %+v, want the Node with its label", got)
	}
}
