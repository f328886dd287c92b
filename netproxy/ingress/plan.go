package ingress

import (
	"maps"
	"net/netip"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const (
	services       = "services"
	endpointSlices = "endpointslices.discovery.k8s.io"
	pods           = "pods"
	namespaces     = "namespaces"
)

// Resources are what a [Plan] must see. Of the pods it needs only those of its node.
var Resources = slices.Concat(ingressapi.IndexResources, []string{services, endpointSlices, api.Secrets, api.ConfigMaps, pods, namespaces, api.NetworkPolicies})

// Plan turns changes of objects into updates of the ingress proxy's route table. [Plan.See] marks the
// entries that a change affects as dirty, and [Plan.Flush] recomputes only those. Backends, certificates and
// passwords are reference-counted, and stay in the table while a host or a filter uses them.
type Plan struct {
	cluster
	sourceSet
	node  string
	ports portUsers // the pods and Services that compete with the proxy for the node's ports

	network       PodNetwork
	hostAddresses hostSet
	unreachable   nodecheck.Unreachable

	gateways  gatewaySet
	addresses addressSet

	sliceOwner map[api.Key]api.Key   // the Service of each EndpointSlice
	slices     map[api.Key][]api.Key // the EndpointSlices of each Service, sorted

	// The table as of the last Flush.
	hosts        map[string]*hostEntry
	backends     map[api.Key]map[servicePort]*backendEntry // by Service
	certificates map[api.Key]int                           // how many hosts use a Secret
	challenges   map[string]string                         // ACME key authorizations by token
	routed       map[types.UID]int                         // how many backends have a pod as a ready endpoint
	wasEndpoint  map[api.Key]bool                          // the existing pods of this node that a backend has listed

	// What the next Flush recomputes.
	dirtyHosts    map[string]bool
	dirtyBackends map[servicePort]bool
	dirtySecrets  map[api.Key]bool
}

type backendEntry struct {
	refCount  int // how many rules and filters use it
	spec      *table.Backend
	readyPods []types.UID
}

// NewPlan returns an empty plan for a node. lookup must show every object that See has been given.
func NewPlan(node string, lookup Lookup) *Plan {
	p := &Plan{
		sourceSet:     newSourceSet(),
		node:          node,
		ports:         portUsers{pods: map[api.Key]*corev1.Pod{}, services: map[api.Key]*corev1.Service{}},
		hostAddresses: hostSet{byNode: map[string][]netip.Addr{}, counts: map[netip.Addr]int{}},
		unreachable:   nodecheck.Unreachable{},
		gateways:      newGatewaySet(),
		addresses:     addressSet{published: map[api.Key][]netip.Addr{}, counts: map[netip.Addr]int{}},
		sliceOwner:    map[api.Key]api.Key{},
		slices:        map[api.Key][]api.Key{},
		hosts:         map[string]*hostEntry{},
		backends:      map[api.Key]map[servicePort]*backendEntry{},
		certificates:  map[api.Key]int{ingressapi.DefaultCertificate: 1}, // always in use
		routed:        map[types.UID]int{},
		wasEndpoint:   map[api.Key]bool{},
		dirtyHosts:    map[string]bool{},
		dirtyBackends: map[servicePort]bool{},
		dirtySecrets:  map[api.Key]bool{},
	}
	p.cluster = cluster{index: ingressapi.NewIndex(), lookup: lookup, policies: func(namespace string) []*networkingv1.NetworkPolicy { return p.networkPolicies[namespace] }}
	return p
}

// Empty reports whether there is nothing to serve.
func (p *Plan) Empty() bool { return p.index.Len() == 0 && len(p.gateways.served) == 0 }

// Listeners returns the listeners that the table needs.
func (p *Plan) Listeners() []table.Listener {
	if p.index.Len() == 0 {
		return p.gateways.addListeners(nil)
	}
	return p.gateways.addListeners([]table.Listener{{Port: ingressapi.HTTPPort, Scopes: []string{ingressScope}}, {Port: ingressapi.HTTPSPort, TLS: true, Scopes: []string{ingressScope}}})
}

// See records a changed object, or its deletion if o is nil. For Secrets, ConfigMaps and Namespaces, o is not used.
func (p *Plan) See(key api.Key, o api.Object) {
	switch key.Resource {
	case ingressapi.Ingresses, ingressapi.Classes, ingressapi.Middlewares, ingressapi.LegacyMiddlewares:
		p.observeSource(key, o)
	case api.NetworkPolicies:
		p.observePolicy(key, o)
	case nodes:
		p.observeNode(key.Name, o)
	case namespaces:
		p.markPolicyBackends(key.Name)
		if key == ingressnet.StandardHolder {
			p.setStandard(ingressnet.IsStandard(p.lookup(key)))
		}
	case services:
		p.ports.observeService(key, o)
		p.markBackends(key)
		p.markDependents(key)
	case endpointSlices:
		p.observeSlice(key, o)
	case api.Secrets:
		p.markPasswords(key)
		p.markHostsUsing(key)
		if p.certificates[key] > 0 {
			p.dirtySecrets[key] = true
		}
	case api.ConfigMaps:
		p.observeGatewayConfig(key)
	case pods:
		p.SeeLabels(key.Namespace)
		p.ports.observePod(key, o)
		if o == nil {
			delete(p.wasEndpoint, key)
		}
	}
}

// setStandard applies [ingressnet.StandardAnnotation], on which filters and endpoints depend.
func (p *Plan) setStandard(standard bool) {
	if p.standard == standard {
		return
	}
	p.standard = standard
	for key := range p.translations {
		p.dirtySources[key] = true
	}
	for service := range p.backends {
		p.markBackends(service)
	}
}

func (p *Plan) markHosts(hosts []string) {
	for _, host := range hosts {
		p.dirtyHosts[host] = true
	}
}

// markHostsUsing marks the hosts of the Ingresses that refer to an object.
func (p *Plan) markHostsUsing(key api.Key) {
	for _, ing := range p.index.Users(key) {
		p.markHosts(ingressapi.Hosts(ing))
	}
}

func (p *Plan) observeSlice(key api.Key, o api.Object) {
	if service, ok := p.sliceOwner[key]; ok {
		delete(p.sliceOwner, key)
		p.slices[service] = slices.DeleteFunc(p.slices[service], func(k api.Key) bool { return k == key })
		if len(p.slices[service]) == 0 {
			delete(p.slices, service)
		}
		p.markBackends(service)
	}
	if o == nil {
		return
	}
	service := api.Key{Resource: services, Namespace: key.Namespace, Name: o.GetLabels()[discoveryv1.LabelServiceName]}
	i, _ := slices.BinarySearchFunc(p.slices[service], key, api.Key.Compare)
	p.sliceOwner[key] = service
	p.slices[service] = slices.Insert(p.slices[service], i, key)
	p.markBackends(service)
}

func (p *Plan) markBackends(service api.Key) {
	for port := range p.backends[service] {
		p.dirtyBackends[port] = true
	}
}

// Flush returns the changes of the table since the last call, and whether there are any. With
// reset it returns the whole table. The caller adds the listeners and the settings.
func (p *Plan) Flush(reset bool) (u *table.Update, changed bool) {
	u = &table.Update{
		Reset: reset, LoopID: p.loopID(), Backends: map[string]*table.Backend{}, Certificates: map[string]*table.Certificate{},
		Chains: map[string]*table.Chain{}, Passwords: map[string]*table.Passwords{},
	}
	p.flushSources(u)
	for _, name := range slices.Sorted(maps.Keys(p.dirtyHosts)) {
		p.flushHost(name, u)
	}
	gatewaysChanged := p.flushGateways(u)
	for port := range p.dirtyBackends {
		p.flushBackend(port, u)
	}
	if reset {
		p.addAll(u)
	}
	for key := range p.dirtySecrets {
		if c := p.certificate(key); c != nil || !reset { // nil is a deletion, which a whole table does not need
			u.Certificates[certificateName(key)] = c
		}
	}
	p.dirtyHosts = map[string]bool{}
	p.dirtyBackends = map[servicePort]bool{}
	p.dirtySecrets = map[api.Key]bool{}

	if challenges, ok := p.lookup(ingressapi.Challenges).(*corev1.ConfigMap); ok {
		u.Challenges = challenges.Data
	}
	addressesChanged := p.flushAddresses(u)
	entriesChanged := len(u.Hosts)+len(u.Backends)+len(u.Certificates)+len(u.Chains)+len(u.Passwords) > 0
	challengesChanged := !maps.Equal(u.Challenges, p.challenges)
	changed = reset || addressesChanged || gatewaysChanged || entriesChanged || challengesChanged
	p.challenges = u.Challenges
	return u, changed
}

// addAll puts the hosts and backends into u, and marks all certificates.
func (p *Plan) addAll(u *table.Update) {
	u.Hosts = p.gateways.allHosts()
	for _, name := range slices.Sorted(maps.Keys(p.hosts)) {
		u.Hosts = append(u.Hosts, p.hosts[name].Host)
	}
	for _, ports := range p.backends {
		for port, b := range ports {
			u.Backends[port.String()] = b.spec
		}
	}
	for key := range p.certificates {
		p.dirtySecrets[key] = true
	}
}

func (p *Plan) flushHost(name string, u *table.Update) {
	previous := p.hosts[name]
	current := p.buildHost(name)
	staysAbsent := previous == nil && current.Empty()
	unchanged := previous != nil && reflect.DeepEqual(previous.Host, current.Host)
	if staysAbsent || unchanged {
		return
	}
	u.Hosts = append(u.Hosts, current.Host)
	p.hosts[name] = current
	if current.Empty() {
		delete(p.hosts, name)
	}
	p.adjustRefCounts(current.references, 1)
	if previous != nil {
		p.adjustRefCounts(previous.references, -1)
	}
}

// adjustRefCounts adds n uses to shared entries, and marks those that enter or leave the table.
func (p *Plan) adjustRefCounts(uses references, n int) {
	for _, port := range uses.backends {
		if p.backends[port.service] == nil {
			p.backends[port.service] = map[servicePort]*backendEntry{}
		}
		b := p.backends[port.service][port]
		if b == nil {
			b = &backendEntry{}
			p.backends[port.service][port] = b
		}
		b.refCount += n
		if b.refCount == 0 || b.spec == nil {
			p.dirtyBackends[port] = true
		}
	}
	for _, key := range uses.secrets {
		if adjustCount(p.certificates, key, n) {
			p.dirtySecrets[key] = true
		}
	}
	for _, source := range uses.passwords {
		if adjustCount(p.passwords, source, n) {
			p.dirtyPasswords[source] = true
		}
	}
}

// adjustCount adds n to a key's count, and reports whether the key has entered or left counts.
func adjustCount[K comparable](counts map[K]int, key K, n int) bool {
	before := counts[key]
	counts[key] += n
	if before+n == 0 {
		delete(counts, key)
	}
	return before == 0 || before+n == 0
}

// flushBackend recomputes a backend, and adds it to u if it has changed. An unused one is deleted.
func (p *Plan) flushBackend(port servicePort, u *table.Update) {
	b := p.backends[port.service][port]
	// A backend with a clientNamespace has only the endpoints that a pod of that namespace could reach, so it depends on
	// the NetworkPolicies of both namespaces.
	if port.clientNamespace != "" {
		p.policyBackends.set(port.clientNamespace, port, b.refCount > 0)
		p.policyBackends.set(port.service.Namespace, port, b.refCount > 0)
	}
	for _, uid := range b.readyPods {
		p.routed[uid]--
		if p.routed[uid] == 0 {
			delete(p.routed, uid)
		}
	}
	if b.refCount == 0 {
		delete(p.backends[port.service], port)
		if len(p.backends[port.service]) == 0 {
			delete(p.backends, port.service)
		}
		u.Backends[port.String()] = nil
		return
	}
	var spec *table.Backend
	spec, b.readyPods = p.backend(port)
	for _, uid := range b.readyPods {
		p.routed[uid]++
	}
	if b.spec == nil || !slices.Equal(b.spec.Endpoints, spec.Endpoints) || b.spec.Tracked != spec.Tracked {
		b.spec = spec
		u.Backends[port.String()] = b.spec
	}
}

// endpoints returns the ready endpoints of a port and their pods. If there are none, it returns
// the terminating endpoints that still serve, as kube-proxy does.
func (p *Plan) endpoints(port servicePort) (ready []table.Endpoint, uids []types.UID) {
	var terminating []table.Endpoint
	family := p.familyOf(port.service)
	// With CNI plugins, the proxy must connect to pods from a specific address for NetworkPolicies to recognize it.
	source := p.sourceFor(family)
	for _, key := range p.slices[port.service] {
		slice, ok := p.lookup(key).(*discoveryv1.EndpointSlice)
		if !ok || !isOfFamily(slice, family) {
			continue
		}
		i := port.indexIn(slice)
		if i < 0 {
			continue
		}
		for _, e := range slice.Endpoints {
			addr := addressOf(e)
			if !addr.IsValid() || port.clientNamespace != "" && !p.canReach(port.clientNamespace, e, *slice.Ports[i].Port) {
				continue
			}
			p.recordLocalEndpoint(e)
			endpoint := table.Endpoint{Address: netip.AddrPortFrom(addr, uint16(*slice.Ports[i].Port)), Terminating: ptr.Deref(e.Conditions.Terminating, false)}
			endpoint.External = !p.isPodAddress(addr, ptr.Deref(e.NodeName, ""))
			if endpoint.External {
				endpoint.Source = p.sourceForHost(addr)
			} else {
				endpoint.Source = source
			}
			switch {
			case endpoint.Terminating && ptr.Deref(e.Conditions.Serving, true):
				terminating = append(terminating, endpoint)
			case !endpoint.Terminating && ptr.Deref(e.Conditions.Ready, true):
				ready = append(ready, endpoint)
				if e.TargetRef != nil {
					uids = append(uids, e.TargetRef.UID)
				}
			}
		}
	}
	ready = p.withoutUnreachable(ready)
	if len(ready) == 0 {
		ready = terminating
	}
	slices.SortStableFunc(ready, func(a, b table.Endpoint) int { return a.Address.Compare(b.Address) })
	return slices.CompactFunc(ready, func(a, b table.Endpoint) bool { return a.Address == b.Address }), uids
}

// addressOf returns an invalid address for names, and for addresses that would expose the node's
// own loopback or link-local network.
func addressOf(e discoveryv1.Endpoint) netip.Addr {
	if len(e.Addresses) > 0 {
		if addr, err := netip.ParseAddr(e.Addresses[0]); err == nil && addr.Unmap().IsGlobalUnicast() {
			return addr.Unmap()
		}
	}
	return netip.Addr{}
}

// recordLocalEndpoint remembers an endpoint's pod for [Plan.WasEndpoint], if it is on this node.
func (p *Plan) recordLocalEndpoint(e discoveryv1.Endpoint) {
	if e.TargetRef == nil || ptr.Deref(e.NodeName, "") != p.node {
		return
	}
	if key := (api.Key{Resource: pods, Namespace: e.TargetRef.Namespace, Name: e.TargetRef.Name}); !p.wasEndpoint[key] && p.lookup(key) != nil {
		p.wasEndpoint[key] = true
	}
}

// certificate returns nil for a Secret that is gone, too large or no longer used.
func (p *Plan) certificate(key api.Key) *table.Certificate {
	secret, ok := p.lookup(key).(*corev1.Secret)
	if !ok || p.certificates[key] == 0 || CertificateIn(secret).TooLarge() {
		return nil
	}
	return CertificateIn(secret)
}

// CertificateIn returns the content of a TLS Secret.
func CertificateIn(secret *corev1.Secret) *table.Certificate {
	return &table.Certificate{Chain: secret.Data[corev1.TLSCertKey], Key: secret.Data[corev1.TLSPrivateKeyKey]}
}

// Routes reports whether the flushed table has a pod as a ready endpoint.
func (p *Plan) Routes(pod types.UID) bool { return p.routed[pod] > 0 }

// WasEndpoint reports whether a pod of this node is or has been an endpoint of the flushed table.
func (p *Plan) WasEndpoint(pod api.Key) bool { return p.wasEndpoint[pod] }
