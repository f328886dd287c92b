package addresses

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestAddressesAvoidACutOffNode(t *testing.T) {
	w := newWorld()
	w.run(t, 5)
	a := w.table.Of(floating.Ingress)
	holder := a.Node
	for name, test := range map[string]struct {
		from                           string
		stranded, othersDown, onCutOff bool
	}{
		"it leaves":                    {from: holder},
		"a stranded one stays":         {from: holder, stranded: true, onCutOff: true},
		"a stranded one does not come": {stranded: true},
		"no other node is ready":       {from: holder, othersDown: true, onCutOff: true},
	} {
		load := map[string]int{holder: -1} // it would win among equals
		for i := range w.nodes {
			n := &w.nodes[i]
			n.cutOff = n.name == holder
			n.ready = n.cutOff || !test.othersDown
		}
		allocation := floating.Allocation{Owner: floating.ServiceOwner("shop", "wiki"), Address: a.Address, Subnet: a.Subnet, Node: test.from}
		got := new(state).selectHolder(allocation, request{stranded: test.stranded}, w.nodes, load)
		if got == "" || (got == holder) != test.onCutOff {
			t.Errorf("%s: the holder is %q, and %q is cut off", name, got, holder)
		}
	}
}

func wikiEndpoints(t *testing.T, addresses []string) *journal.State {
	meta := metav1.ObjectMeta{Namespace: "shop", Name: "wiki", Labels: map[string]string{discoveryv1.LabelServiceName: "wiki"}}
	slice := &discoveryv1.EndpointSlice{ObjectMeta: meta}
	for _, address := range addresses {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{address}, NodeName: new("a")})
	}
	changes := []journal.Change{{Key: api.KeyOf(slice), Value: must.Get(api.Encode(slice))(t)}}
	empty := journal.NewState(api.Decode)
	entry := journal.Entry{Epoch: journal.Epoch{Incarnation: empty.Incarnation(), Term: 1}, Base: empty.Seq(), Changes: changes}
	return must.Get(empty.Apply(1, entry))(t)
}

func TestAServiceOnlyOnTheCutOffNodeKeepsOnlyItsOwnAddressThere(t *testing.T) {
	const cutOffPod, otherPod, cutOffHost = "10.244.1.5", "10.244.2.5", "10.0.0.1"
	nodes := []*corev1.Node{{Spec: corev1.NodeSpec{
		PodCIDR: "10.244.1.0/24", Taints: []corev1.Taint{{Key: string(nodecheck.PodNetwork), Effect: corev1.TaintEffectNoSchedule}},
	}}}
	wiki := &floating.Allocation{Owner: floating.ServiceOwner("shop", "wiki")}
	var services stranded
	now := time.Unix(1000, 0)
	for _, step := range []struct {
		name      string
		endpoints []string
		stays     bool
	}{
		{"has no pod", nil, false},
		{"uses the host's network", []string{cutOffHost}, false},
		{"runs only on the cut-off node", []string{cutOffPod}, true},
		{"is being updated there", nil, true},
		{"stays down", nil, false},
		{"also runs elsewhere", []string{otherPod, cutOffPod}, false},
	} {
		now = now.Add(strandedGrace)
		services = services.updated(wikiEndpoints(t, step.endpoints), nodes, now)
		if got := (group{wiki}).isStranded(services, "a"); got != step.stays {
			t.Errorf("the wiki %s: its address stays: %t, want %t", step.name, got, step.stays)
		}
		if (group{wiki, {Owner: floating.Ingress}}).isStranded(services, "a") || (group{wiki}).isStranded(services, "b") {
			t.Errorf("the wiki %s: it holds back a shared address, or one on another node", step.name)
		}
	}
}
