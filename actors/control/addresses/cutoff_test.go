package addresses

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestAnAddressLeavesACutOffNodeOnlyIfThatHelps(t *testing.T) {
	for name, test := range map[string]struct {
		effect     moveEffect
		othersDown bool
		moves      bool
	}{
		"endpoints elsewhere":  {effect: helps, moves: true},
		"endpoints only there": {effect: harms},
		"no endpoints":         {effect: noEffect},
		"no other candidate":   {effect: helps, othersDown: true},
	} {
		w := newWorld()
		w.run(t, 5)
		before := w.table.Of(floating.Ingress).Node
		for i := range w.nodes {
			n := &w.nodes[i]
			n.cutOff = n.name == before
			n.ready = n.cutOff || !test.othersDown
		}
		w.moveEffects = map[floating.Owner]moveEffect{floating.Ingress: test.effect}
		w.run(t, 5)
		if after := w.table.Of(floating.Ingress).Node; after == "" || (after != before) != test.moves {
			t.Errorf("%s: the holder was %q and is %q, want a move: %t", name, before, after, test.moves)
		}
	}
}

// routedState has a Service for each entry of endpoints. All are behind the ingress and the Gateway "edge".
func routedState(t *testing.T, endpoints map[string][]string) *journal.State {
	var changes []journal.Change
	for name, addresses := range endpoints {
		meta := metav1.ObjectMeta{Namespace: "shop", Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}}
		slice := &discoveryv1.EndpointSlice{ObjectMeta: meta}
		for _, address := range addresses {
			slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{address}})
		}
		ingress := &networkingv1.Ingress{ObjectMeta: meta}
		ingress.Spec.DefaultBackend = &networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: name}}
		for _, o := range []api.Object{&corev1.Service{ObjectMeta: meta}, slice, ingress} {
			changes = append(changes, journal.Change{Key: api.KeyOf(o), Value: must.Get(api.Encode(o))(t)})
		}
		type object = map[string]any
		route := &api.Custom{}
		route.Object = object{
			"apiVersion": gatewayapi.Group + "/v1", "kind": "HTTPRoute", "metadata": object{"namespace": "shop", "name": name},
			"spec": object{"parentRefs": []any{object{"name": "edge"}}, "rules": []any{object{"backendRefs": []any{object{"name": name}}}}},
		}
		key := api.Key{Resource: gatewayapi.HTTPRoutes, Namespace: "shop", Name: name}
		changes = append(changes, journal.Change{Key: key, Value: must.Get(api.Encode(route))(t)})
	}
	empty := journal.NewState(api.Decode)
	entry := journal.Entry{Epoch: journal.Epoch{Incarnation: empty.Incarnation(), Term: 1}, Base: empty.Seq(), Changes: changes}
	return must.Get(empty.Apply(1, entry))(t)
}

func TestAServiceOnlyOnTheCutOffNodeKeepsASharedAddressThere(t *testing.T) {
	const cutOffPod, otherPod, cutOffHost = "10.244.1.5", "10.244.2.5", "10.0.0.1"
	nodes := []*corev1.Node{{Spec: corev1.NodeSpec{
		PodCIDR: "10.244.1.0/24", Taints: []corev1.Taint{{Key: string(nodecheck.PodNetwork), Effect: corev1.TaintEffectNoSchedule}},
	}}}
	gateway := floating.GatewayRequest(api.Key{Resource: gatewayapi.Gateways, Namespace: "shop", Name: "edge"}, "").Owner
	c := &controller{}
	for _, step := range []struct {
		name string
		wiki []string
		want moveEffect
	}{
		{"has no pod", nil, helps},
		{"uses the host's network", []string{cutOffHost}, helps},
		{"runs only on the cut-off node", []string{cutOffPod}, harms},
		{"is being updated there", nil, harms},
		{"also runs elsewhere", []string{otherPod, cutOffPod}, helps},
	} {
		c.lastEffects = c.moveEffects(routedState(t, map[string][]string{"web": {cutOffPod, otherPod}, "wiki": step.wiki}), nodes)
		for _, g := range []group{
			{{Owner: floating.Ingress}},
			{{Owner: gateway}},
			{{Owner: floating.ServiceOwner("shop", "web")}, {Owner: floating.ServiceOwner("shop", "wiki")}},
		} {
			if got := g.moveEffect(c.lastEffects); got != step.want {
				t.Errorf("the wiki %s: the address of %s has the effect %d, want %d", step.name, g[0].Owner, got, step.want)
			}
		}
	}
}
