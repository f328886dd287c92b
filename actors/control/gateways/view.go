package gateways

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/gateway"
)

// view is one translation of the cluster's Gateway API objects into proxy configuration and statuses. It
// records what the translation read, so that the controller can ignore changes of other objects.
type view struct {
	input   gateway.Input
	result  gateway.Result
	objects []*object // of Gateway API, sorted by resource and key
	byKey   map[api.Key]*object

	dependencies  map[api.Key]bool // the Services, Secrets and Namespaces that the translation looked up
	readIngresses bool
	keyPairErrors map[string]error // cached results of TLS key pair validation, by resourceVersion of the Secret
}

// object is a decoded object of Gateway API. It is reused until its record changes.
type object struct {
	record  *journal.Record
	created time.Time
	decoded any   // a *gatewayapi.Object
	err     error // possible only if the CRD does not validate; the object is then ignored
}

// buildView translates a snapshot of the cluster state. configs are the ConfigMaps with the routes published
// so far. previous, which may be nil, serves as a cache of decoded objects and validated key pairs.
func buildView(replica *journal.State, configs []*corev1.ConfigMap, ingresses *ingressindex.Tracker, previous *view) *view {
	if previous == nil {
		previous = &view{}
	}
	v := &view{byKey: map[api.Key]*object{}, dependencies: map[api.Key]bool{}, keyPairErrors: map[string]error{}}
	knownPairs := previous.keyPairErrors
	var hostsBelow map[string][]api.Key // nil until a wildcard needs it
	v.input = gateway.Input{
		Classes:   decodeAll[gatewayapi.ClassSpec](v, previous, replica, gatewayapi.Classes),
		Gateways:  decodeAll[gatewayapi.GatewaySpec](v, previous, replica, gatewayapi.Gateways),
		Routes:    decodeAll[gatewayapi.RouteSpec](v, previous, replica, gatewayapi.HTTPRoutes, gatewayapi.GRPCRoutes),
		Grants:    decodeAll[gatewayapi.GrantSpec](v, previous, replica, gatewayapi.Grants),
		Published: map[api.Key]gatewayapi.Summary{},
		Lookup: func(key api.Key) api.Object {
			v.dependencies[key] = true
			return reconcile.Lookup(replica)(key)
		},
		CheckKeyPair: func(s *corev1.Secret) error {
			err, known := knownPairs[s.ResourceVersion]
			if !known {
				err, known = v.keyPairErrors[s.ResourceVersion]
			}
			if !known {
				err = ingress.CheckKeyPair(s)
			}
			v.keyPairErrors[s.ResourceVersion] = err
			return err
		},
		// Gateways compete with Ingresses for hostnames. IngressOwner finds the Ingress that keeps a namespace
		// from using a hostname, and CoveredIngress finds an Ingress of another namespace with a host below a
		// wildcard.
		IngressOwner: func(namespace, hostname string) (owner api.Key) {
			v.readIngresses = true
			ingresses.Read(func(_ *journal.State, index *ingressapi.Index) {
				if !index.Allows(&networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: namespace}}, hostname) {
					owner = ingressapi.KeyOf(index.Owner(hostname))
				}
			})
			return owner
		},
		CoveredIngress: func(wildcard string, namespaces ...string) api.Key {
			v.readIngresses = true
			if hostsBelow == nil {
				ingresses.Read(func(_ *journal.State, index *ingressapi.Index) { hostsBelow = ingressesByDomain(index) })
			}
			for _, key := range hostsBelow[strings.TrimPrefix(wildcard, "*.")] {
				if !slices.Contains(namespaces, key.Namespace) {
					return key
				}
			}
			return api.Key{}
		},
		Allocation: floatingAddressLookup(floating.Read(replica)),
	}
	for _, c := range configs {
		if s, ok := gatewayapi.SummaryOf(c); ok {
			v.input.Published[s.Gateway()] = s
		}
	}
	for _, node := range journal.MustList[*corev1.Node](replica, "") {
		if n, ready := proxyNodeOf(node); ready {
			v.input.Nodes = append(v.input.Nodes, n)
		}
	}
	v.result = gateway.Translate(v.input)
	return v
}

// ingressesByDomain returns, for each domain, the oldest Ingress of each namespace that has a host below it.
func ingressesByDomain(index *ingressapi.Index) map[string][]api.Key {
	type namespacedDomain struct{ domain, namespace string }
	byDomain := map[string][]api.Key{}
	listed := map[namespacedDomain]bool{}
	for _, ing := range index.Served() {
		for _, host := range ingressapi.Hosts(ing) {
			if !index.Allows(ing, host) {
				continue
			}
			// Visit each parent domain: for a.b.c, first b.c and then c.
			for _, domain, more := strings.Cut(host, "."); more; _, domain, more = strings.Cut(domain, ".") {
				if pair := (namespacedDomain{domain, ing.Namespace}); !listed[pair] {
					byDomain[domain] = append(byDomain[domain], ingressapi.KeyOf(ing))
					listed[pair] = true
				}
			}
		}
	}
	return byDomain
}

// decodeAll adds the objects of the resources to v, and returns those that could be decoded.
func decodeAll[Spec any](v, previous *view, replica *journal.State, resources ...string) (all []*gatewayapi.Object[Spec]) {
	for _, resource := range resources {
		for _, r := range replica.List(resource, "") {
			o := previous.byKey[r.Key]
			if o == nil || o.record != r {
				stored := journal.MustDecode[*api.Custom](r)
				data, _ := json.Marshal(stored.Object) // it was decoded from JSON
				o = &object{record: r, created: stored.GetCreationTimestamp().Time}
				o.decoded, o.err = gatewayapi.Decode[Spec](r.Key, data)
			}
			v.objects = append(v.objects, o)
			v.byKey[r.Key] = o
			if o.err == nil {
				all = append(all, o.decoded.(*gatewayapi.Object[Spec]))
			}
		}
	}
	return all
}

// floatingAddressLookup returns a function that finds a Gateway's floating addresses (virtual IPs that move
// between nodes). It returns nil if the cluster has no pool of IPv4 addresses.
func floatingAddressLookup(table floating.Table) func(api.Key, string) gateway.Allocation {
	if !table.Pool.Has(clusternet.IPv4) {
		return nil
	}
	return func(key api.Key, requested string) (out gateway.Allocation) {
		for _, r := range table.Pool.GatewayRequests(key, requested) {
			a := table.For(r)
			required := r.Family == clusternet.IPv4 || r.Address != "" // IPv6 is optional unless a specific address is requested
			switch {
			case !r.Accepts(a.Address) && required:
				return gateway.Allocation{Problem: table.Problem(r).Message}
			case r.Family == clusternet.IPv4:
				out.Address, out.Node = a.Address, a.Node
			default:
				out.Address6 = a.Address
			}
		}
		return out
	}
}

// proxyNodeOf returns what a Node reports about its ingress proxy.
func proxyNodeOf(n *corev1.Node) (out gateway.Node, ready bool) {
	status := ingressapi.NodeStatusOf(n)
	out = gateway.Node{Name: n.Name, Addresses: ingressapi.PublicAddresses(n), Ports: status.Ports, Conflicts: status.Conflicts}
	if status.Disabled {
		out.Problem = "the ingress is turned off (--ingress=false)"
	} else if status.Error != "" {
		out.Problem = "the proxy does not run: " + status.Error
	}
	return out, nodecondition.InService(n)
}

// nodeFingerprint returns what [buildView] reads of a Node, in a comparable form.
func nodeFingerprint(o api.Object) string {
	n, ready := proxyNodeOf(o.(*corev1.Node))
	return fmt.Sprint(n, ready)
}
