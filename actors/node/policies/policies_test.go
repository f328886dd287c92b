package policies_test

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/node/policies"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy/fake"
	"github.com/troupe-sh/troupe/netproxy/policyset"
	containerfake "github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The actor enforces NetworkPolicies in one packet filter per IP family. A pod's worker sends pod.Isolate, and
// starts containers only after a reply without an error. With CNI plugins, the actor also binds each pod's link (its
// interface) to its addresses, against spoofing. Namespaces can be exempt from that source check.

var (
	addr    = netip.MustParseAddr("10.244.3.7")
	mapping = clusternet.Mapping{Pods4: netip.MustParsePrefix("10.244.0.0/16"), Pods6: netip.MustParsePrefix("fd77:1::/56")}
	remote  = &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "remote", UID: "remote"},
		Status:     corev1.PodStatus{PodIP: "10.244.1.2", PodIPs: []corev1.PodIP{{IP: "10.244.1.2"}, {IP: "2001:db8::2"}}},
	}
	guard = &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "guard"}, Spec: networkingv1.NetworkPolicySpec{
		PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
		Ingress:     []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{{PodSelector: &metav1.LabelSelector{}}}}},
	}}
)

// node is the actor's surroundings: a feed with the objects above, the links of a plugin, and a registry. The feed
// lists and watches API objects, and the registry stores writes. The NetworkPolicy named guard allows ingress to the
// pods of namespace "a" only from that namespace, which includes remote.
type node struct {
	feed.Feed
	*actortest.Kit
	filters [2]fake.Filter
	object  *corev1.Node
	events  []string
	linkErr error
	bound   []policyset.Link
	objects []api.Object
	mac     [6]byte
	bridged bool
	exempt  []string
}

func (n *node) All(resources ...string) ([]api.Object, uint64, error) {
	return slices.DeleteFunc(slices.Clone(n.objects), func(o api.Object) bool { return !slices.Contains(resources, api.KeyOf(o).Resource) }), 1, nil
}

func (*node) Pods() ([]*corev1.Pod, uint64, error)             { return nil, 1, nil }
func (n *node) Follow(uint64, func(), ...string) feed.Follower { return n }
func (*node) Next(int) ([]feed.ObjectChange, bool, error)      { return nil, false, nil }
func (n *node) WatchNode(func()) feed.NodeWatch                { return n }
func (n *node) Node() (*corev1.Node, bool, error)              { return n.object, true, nil }
func (*node) Close()                                           {}

type links struct{ *node }

func (l links) Inspect(_ context.Context, sandbox string, addrs [2]netip.Addr) (policyset.Link, error) {
	return policyset.Link{Name: sandbox, Index: 7, MAC: l.mac, Bridged: l.bridged, Addrs: addrs}, l.linkErr
}

func (l links) Bind(_ context.Context, all []policyset.Link) error {
	l.bound = all
	return nil
}

func (links) Watch(func()) (stop func(), err error) { return func() {}, nil }

func run(t *testing.T, configure func(*node, *policies.Config), body func(*node)) {
	n := &node{objects: []api.Object{guard, remote}, object: &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}}
	actortest.Run(t, func() actor.Actor {
		c := policies.Config{
			Kernel: mailbox.Real(), Log: n.Log(), Node: "n1", Feed: n, Runtime: containerfake.New(containerfake.Options{}),
			Filter: &n.filters[0], Filter6: &n.filters[1], Registry: func() *actor.PID { return n.PID("registry") },
		}
		configure(n, &c)
		return policies.New(c)()
	}, func(k *actortest.Kit) {
		n.Kit = k
		k.Play("worker", nil)
		k.Play("registry", func(ctx actor.Context) {
			m := ctx.Message().(*command.Commit)
			switch o := m.Changes[0].Object.(type) {
			case *corev1.Node:
				n.object = o
			case *corev1.Event:
				n.events = append(n.events, o.Reason)
			}
			ctx.Respond(&command.Committed{ID: m.ID, Results: []command.Result{{}}})
		})
		k.Start()
		body(n)
	})
}

// isolate asks for the rules of a pod, and returns the error in the reply.
func (n *node) isolate(namespace string, ipv4, ipv6 netip.Addr) error {
	n.Root().RequestWithCustomSender(n.PID(actortest.Path), pod.Isolate{
		Pod: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "local", UID: types.UID(namespace)}}, Addr: ipv4, Addr6: ipv6,
	}, n.PID("worker"))
	n.Advance(15 * time.Second)
	replies := n.Messages("worker")
	return replies[len(replies)-1].(pod.Isolated).Err
}

// covers reports whether the IPv6 rules isolate the local pod and allow the peer.
func (n *node) covers(local, peer string) bool {
	rules := n.filters[clusternet.IPv6].Rules()
	if rules == nil || rules.Isolated[policyset.Ingress][netip.MustParseAddr(local)] == "" {
		return false
	}
	for _, set := range rules.Sets {
		for _, member := range set.Members {
			if member.Addr().String() == peer {
				return true
			}
		}
	}
	return false
}

// The mapping derives a pod's IPv6 address from its IPv4 address, so the rules can exist first. 10.244.X.Y becomes
// fd77:1:0:X::Y.
func TestIPv6IsCoveredBeforeAPodHasItsAddress(t *testing.T) {
	run(t, func(_ *node, c *policies.Config) { c.Mapping = mapping }, func(n *node) {
		n.filters[clusternet.IPv6].Fail(errors.New("no memory"))
		if err := n.isolate("a", addr, netip.Addr{}); err == nil {
			t.Error("the pod can start with only its IPv4 rules")
		}
		if n.filters[clusternet.IPv4].Rules().Isolated[policyset.Ingress][addr] == "" {
			t.Error("a failure in IPv6 keeps the IPv4 rules from being written")
		}
		n.filters[clusternet.IPv6].Fail(nil)
		if err := n.isolate("a", addr, netip.Addr{}); err != nil || !n.covers("fd77:1:0:3::7", "fd77:1:0:1::2") {
			t.Errorf("%v: got %+v, want IPv6 rules that cover the pod and its peer", err, n.filters[clusternet.IPv6].Rules())
		}
		n.filters[clusternet.IPv6].Flush()
		if n.Advance(0); !n.covers("fd77:1:0:3::7", "fd77:1:0:1::2") {
			t.Error("the removed IPv6 table was not restored")
		}
	})
}

func TestAnInterfaceThatBypassesTheFilterBlocksSelectedPodsAndIsReported(t *testing.T) {
	run(t, func(n *node, c *policies.Config) { c.Links = links{n} }, func(n *node) {
		n.linkErr = errors.New("it is macvlan")
		if err := n.isolate("unselected", addr.Next(), netip.Addr{}); err != nil || len(n.events) > 0 || n.object.Annotations[policyset.ProblemAnnotation] != "it is macvlan" {
			t.Errorf("a pod without a policy: %v, events %v, annotations %v", err, n.events, n.object.Annotations)
		}
		addr6 := netip.MustParseAddr("2001:db8::7")
		for range 3 {
			if err := n.isolate("a", addr, addr6); !errors.Is(err, n.linkErr) || len(n.events) != 1 {
				t.Errorf("a selected pod: %v, events %v", err, n.events)
			}
		}
		n.linkErr = nil
		if n.Advance(time.Minute); len(n.object.Annotations) > 0 {
			t.Errorf("the problem is still reported: %v, want none", n.object.Annotations)
		}
		if err := n.isolate("a", addr, addr6); err != nil || !n.covers("2001:db8::7", "2001:db8::2") || len(n.bound) != 2 {
			t.Errorf("after the repair: %v, links %v", err, n.bound)
		}
		n.Tell(pod.Release{UID: "a"})
		if len(n.bound) != 1 {
			t.Errorf("after the pod's removal: %v, want 1", n.bound)
		}
	})
}

func TestDisabledPoliciesAreRemovedAndBlockNoPod(t *testing.T) {
	run(t, func(n *node, c *policies.Config) {
		c.Links, c.Disabled, n.linkErr = links{n}, true, errors.New("it has BPF programs")
		for f := range n.filters {
			if err := n.filters[f].Change(t.Context(), nil, &policyset.Rules{}); err != nil {
				t.Error(err)
			}
		}
	}, func(n *node) {
		if err := n.isolate("a", addr, netip.Addr{}); err != nil || n.filters[0].Rules() != nil || n.filters[1].Rules() != nil {
			t.Errorf("%v, or rules remain", err)
		}
		if len(n.events) > 0 || len(n.object.Annotations) > 0 {
			t.Errorf("got events %v and annotations %v, want no report", n.events, n.object.Annotations)
		}
	})
}

func (n *node) Exempt(_ context.Context, sandboxes []string) error {
	n.exempt = sandboxes
	return nil
}

// exempting returns the Namespace holder with an annotation that exempts namespaces from the source check.
func exempting(holder, namespaces string) api.Object {
	return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: holder, Annotations: map[string]string{policyset.ExemptAnnotation: namespaces}}}
}

// A pod that may forge its source address could evade an egress policy.
func TestOnlyKubeSystemExemptsAndNeverFromAnEgressPolicy(t *testing.T) {
	egress := guard.DeepCopy()
	egress.Spec.PolicyTypes = []networkingv1.PolicyType{networkingv1.PolicyTypeEgress}
	run(t, func(n *node, c *policies.Config) {
		c.Exemptions = n
		n.objects = []api.Object{egress, exempting("kube-system", "a, routers"), exempting("tenant", "tenant")}
	}, func(n *node) {
		err := errors.Join(n.isolate("a", addr, netip.Addr{}), n.isolate("tenant", addr.Next(), netip.Addr{}))
		for range 2 { // the second time with a re-created interface
			n.exempt = nil
			if err := errors.Join(err, n.isolate("routers", addr.Prev(), netip.Addr{})); err != nil || !slices.Equal(n.exempt, []string{"routers"}) {
				t.Errorf("got %v, %v; want only the pod in routers exempt", n.exempt, err)
			}
		}
	})
}

func TestLinksAreBoundWithoutAPolicyAndKeepTheirFirstMAC(t *testing.T) {
	run(t, func(n *node, c *policies.Config) {
		c.Links, n.objects = links{n}, []api.Object{exempting("kube-system", "routers")}
	}, func(n *node) {
		first := [6]byte{2, 5: 1}
		for _, n.mac = range [][6]byte{first, {2, 5: 2}} {
			err := errors.Join(n.isolate("a", addr, netip.Addr{}), n.isolate("routers", addr.Next(), netip.Addr{}))
			if err != nil || len(n.bound) != 2 {
				t.Fatalf("got %v, %v; want two links", n.bound, err)
			}
			if n.bound[0].MAC != first || n.bound[0].Exempt || !n.bound[1].Exempt {
				t.Errorf("got %+v, want the first MAC address, and only routers exempt", n.bound)
			}
		}
	})
}

// disabled means that Troupe does not enforce NetworkPolicies, and otherProxy that it does not implement Services. Only
// with both, and without a bridge, is the check left out.
func TestSourcesAreCheckedUnlessAPluginMayRewriteThem(t *testing.T) {
	for name, c := range map[string]struct{ disabled, otherProxy, bridged, checked bool }{
		"Calico with iptables":      {disabled: true, checked: true},
		"kube-router's firewall":    {disabled: true, bridged: true, checked: true},
		"kube-router's proxy too":   {disabled: true, otherProxy: true, bridged: true, checked: true},
		"ptp with kube-proxy":       {otherProxy: true, checked: true},
		"Calico or Cilium, in eBPF": {disabled: true, otherProxy: true},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(n *node, config *policies.Config) {
				config.Links, config.Disabled, config.OtherProxy = links{n}, c.disabled, c.otherProxy
				n.bridged, n.objects = c.bridged, append(n.objects, exempting("kube-system", "routers"))
			}, func(n *node) {
				err := errors.Join(n.isolate("a", addr, netip.Addr{}), n.isolate("routers", addr.Next(), netip.Addr{}))
				var want []policyset.Link
				if c.checked {
					want = []policyset.Link{
						{Name: "a", Index: 7, Bridged: c.bridged, Addrs: [2]netip.Addr{addr}, Isolated: [2]bool{policyset.Ingress: !c.disabled}},
						{Name: "routers", Index: 7, Bridged: c.bridged, Addrs: [2]netip.Addr{addr.Next()}, Exempt: true},
					}
				}
				if err != nil || !slices.Equal(n.bound, want) {
					t.Errorf("got %+v, %v; want %+v", n.bound, err, want)
				}
			})
		})
	}
}
