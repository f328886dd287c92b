package netcost

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// Total sums the costs of one namespace's objects. TryReplace(old, new) enforces the limits, and Replace ignores them.
// An empty Cost as old means a creation, and as new a deletion.

type (
	peers = []networkingv1.NetworkPolicyPeer
	ports = []networkingv1.NetworkPolicyPort
)

func appSelector(i int) *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: map[string]string{"app": fmt.Sprint(i), "tier": "web"}}
}

func ingressPolicy(from peers, to ports) *networkingv1.NetworkPolicy {
	return &networkingv1.NetworkPolicy{Spec: networkingv1.NetworkPolicySpec{Ingress: []networkingv1.NetworkPolicyIngressRule{{From: from, Ports: to}}}}
}

// A large namespace has 100 apps, with clients in 20 other namespaces.
// The limits bound what its policies, Services and endpoints make every node hold, and must not hinder real use.
func TestTenTimesALargeNamespaceFits(t *testing.T) {
	var total Total
	for i := range 1000 {
		policy := ingressPolicy(peers{{PodSelector: appSelector(i + 1)}, {NamespaceSelector: appSelector(i % 200)}}, ports{{Port: new(intstr.FromString("http"))}, {}})
		policy.Spec.PodSelector = *appSelector(i)
		policy.Spec.Egress = []networkingv1.NetworkPolicyEgressRule{{
			To:    peers{{NamespaceSelector: appSelector(0), PodSelector: appSelector(0)}, {IPBlock: &networkingv1.IPBlock{Except: make([]string, 3)}}},
			Ports: make(ports, 2),
		}}
		for _, o := range []runtime.Object{policy, service(3, 10), slice(10, 3)} {
			if err := total.TryReplace(Cost{}, Of(o)); err != nil {
				t.Fatalf("app %d: %v", i, err)
			}
		}
	}
}

func service(portCount, ranges int) *corev1.Service {
	return &corev1.Service{Spec: corev1.ServiceSpec{Ports: make([]corev1.ServicePort, portCount), LoadBalancerSourceRanges: make([]string, ranges)}}
}

func slice(addresses, portCount int) *discoveryv1.EndpointSlice {
	return &discoveryv1.EndpointSlice{
		Endpoints: slices.Repeat([]discoveryv1.Endpoint{{Addresses: []string{"192.0.2.1"}}}, addresses),
		Ports:     make([]discoveryv1.EndpointPort, portCount),
	}
}

// Endpoints that controllers generate have their own limit, so they leave room for custom ones. It is still a limit,
// because a tenant can forge the controller's label. Both limits are 50,000 addresses, and 1,500 objects with 100 each
// exceed that.
func TestGeneratedEndpointsCountSeparately(t *testing.T) {
	subsets := []corev1.EndpointSubset{{Addresses: make([]corev1.EndpointAddress, 100)}}
	for _, c := range []struct {
		label, controller string
		object            runtime.Object
	}{
		{discoveryv1.LabelManagedBy, "endpointslice-controller.k8s.io", slice(100, 1)},
		{"endpoints.kubernetes.io/managed-by", "endpoint-controller", &corev1.Endpoints{Subsets: subsets}},
	} {
		custom := Of(c.object)
		c.object.(metav1.Object).SetLabels(map[string]string{c.label: c.controller})
		generated := Of(c.object)
		var total Total
		for range 1500 {
			total.Replace(Cost{}, generated)
		}
		if err := total.TryReplace(Cost{}, custom); err != nil {
			t.Errorf("%T beside 150,000 pods: %v", c.object, err)
		}
		if total.TryReplace(Cost{}, generated) == nil {
			t.Errorf("%T with a forged label has no limit", c.object)
		}
	}
}

// Exactly fit objects stay within a namespace's limit, and the next is rejected with that limit's name. A namespace
// that is already above the limit can still update its objects. fit is the limit divided by one object's cost. The
// limits are 2,000 policies, 50,000 policyEntries, 2,000 localSelectors, 500 clusterSelectors, 20,000 servicePorts,
// 100,000 serviceAddresses and 50,000 endpoints. Peers, source ranges and endpoints count once per port. An empty rule
// is one policy entry, and each ipBlock exception or selector value adds one to its peer's. Equal selectors count once.
// A named port is a cluster selector, because it is resolved in all namespaces.
func TestEachLimit(t *testing.T) {
	same := func(o runtime.Object) func(int) runtime.Object { return func(int) runtime.Object { return o } }
	long := &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{{Values: make([]string, 999)}}}
	subset := corev1.EndpointSubset{Addresses: make([]corev1.EndpointAddress, 100), Ports: make([]corev1.EndpointPort, 100)}
	egress := networkingv1.NetworkPolicySpec{Egress: make([]networkingv1.NetworkPolicyEgressRule, 1000)}
	for name, c := range map[string]struct {
		fit    int
		limit  measure
		object func(int) runtime.Object
	}{
		"one shared peer":    {2000, policies, same(ingressPolicy(peers{{NamespaceSelector: appSelector(0)}}, nil))},
		"peers times ports":  {5, policyEntries, same(ingressPolicy(make(peers, 100), make(ports, 100)))},
		"empty egress rules": {50, policyEntries, same(&networkingv1.NetworkPolicy{Spec: egress})},
		"exceptions":         {50, policyEntries, same(ingressPolicy(peers{{IPBlock: &networkingv1.IPBlock{Except: make([]string, 999)}}}, nil))},
		"long selectors":     {50, policyEntries, same(ingressPolicy(peers{{PodSelector: long}}, nil))},
		"pod selectors": {1000, localSelectors, func(i int) runtime.Object {
			return ingressPolicy(peers{{PodSelector: appSelector(2 * i)}, {PodSelector: appSelector(2*i + 1)}}, nil)
		}},
		"other namespaces": {500, clusterSelectors, func(i int) runtime.Object { return ingressPolicy(peers{{NamespaceSelector: appSelector(i)}}, nil) }},
		"named ports": {500, clusterSelectors, func(i int) runtime.Object {
			return ingressPolicy(nil, ports{{Port: new(intstr.FromString(fmt.Sprint("p", i)))}})
		}},
		"Service ports":  {20, servicePorts, same(service(1000, 0))},
		"source ranges":  {10, serviceAddresses, same(service(100, 100))},
		"EndpointSlices": {5, endpoints, same(slice(100, 100))},
		"Endpoints":      {5, endpoints, same(&corev1.Endpoints{Subsets: []corev1.EndpointSubset{subset}})},
	} {
		t.Run(name, func(t *testing.T) {
			var total Total
			cost := func(i int) Cost { return Of(c.object(i)) }
			for i := range c.fit {
				if err := total.TryReplace(Cost{}, cost(i)); err != nil {
					t.Fatalf("object %d: %v", i, err)
				}
			}
			if err := total.TryReplace(Cost{}, cost(c.fit)); err == nil || !strings.Contains(err.Error(), limits[c.limit].unit) {
				t.Fatalf("one object too many: %v; want an error that names the limit", err)
			}
			total.Replace(Cost{}, cost(c.fit))
			if err := total.TryReplace(cost(0), cost(c.fit+1)); err != nil {
				t.Fatalf("an update of the same size above the limit: %v", err)
			}
			for i := 1; i <= c.fit+1; i++ {
				total.Replace(cost(i), Cost{})
			}
			if total.amounts != (Total{}).amounts || len(total.setUses) > 0 {
				t.Errorf("after deleting everything: %v; want an empty total", total)
			}
		})
	}
}
