package ingress

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// sourceSet is the part of a [Plan] that caches the translations of Ingresses and Traefik Middlewares (the
// sources) into the proxy's rules and filters. An object is translated once, however many hosts use it. The
// observe and mark methods flag what a change affects as dirty, and flushSources recomputes it.
type sourceSet struct {
	translations map[api.Key]*translation
	dependents   setMap[api.Key, api.Key]      // the translations that depend on a key
	overLimit    map[string]map[api.Key]string // the limit that each object exceeded at the last Flush, by namespace
	passwords    map[passwordSource]int        // how many filter chains use each Secret for basic authentication

	networkPolicies map[string][]*networkingv1.NetworkPolicy // by namespace, sorted by name
	policyBackends  setMap[string, servicePort]              // authentication backends that NetworkPolicies can restrict, by the client's and the Service's namespace

	dirtySources   map[api.Key]bool
	dirtyPasswords map[passwordSource]bool
}

func newSourceSet() sourceSet {
	return sourceSet{
		translations: map[api.Key]*translation{}, dependents: setMap[api.Key, api.Key]{}, overLimit: map[string]map[api.Key]string{},
		passwords: map[passwordSource]int{}, networkPolicies: map[string][]*networkingv1.NetworkPolicy{}, policyBackends: setMap[string, servicePort]{},
		dirtySources: map[api.Key]bool{}, dirtyPasswords: map[passwordSource]bool{},
	}
}

// setMap holds a set for each key.
type setMap[K, V comparable] map[K]map[V]bool

func (m setMap[K, V]) set(key K, member V, present bool) {
	if m[key] == nil {
		m[key] = map[V]bool{}
	}
	if present {
		m[key][member] = true
	} else {
		delete(m[key], member)
	}
	if len(m[key]) == 0 {
		delete(m, key)
	}
}

// observeSource records a changed Ingress, IngressClass or Middleware. The change can also alter the size
// limits of the namespace's Secrets, or those of all namespaces for a class.
func (p *Plan) observeSource(key api.Key, o api.Object) {
	passwordLimit := p.index.MaxPasswordBytes(key.Namespace)
	certificateLimit := p.index.MaxCertificateBytes(key.Namespace)
	hosts := p.index.See(key, o) // updates the index, and returns the affected hosts
	if certificateLimit != p.index.MaxCertificateBytes(key.Namespace) || key.Resource == ingressapi.Classes {
		for _, ing := range p.index.Served() {
			if key.Namespace == "" || ing.Namespace == key.Namespace {
				p.markHosts(ingressapi.Hosts(ing))
			}
		}
	}
	if passwordLimit != p.index.MaxPasswordBytes(key.Namespace) || key.Resource == ingressapi.Classes {
		for source := range p.passwords {
			if key.Namespace == "" || source.secret.Namespace == key.Namespace {
				p.dirtyPasswords[source] = true
			}
		}
	}
	p.markHosts(hosts)
	switch {
	case ingressapi.IsMiddleware(key.Resource):
		p.dirtySources[key] = true
		p.markDependents(ingressapi.MiddlewareIDKey(ingressapi.MiddlewareID(key)))
	case key.Resource == ingressapi.Ingresses:
		p.recordStatusAddresses(key)
		if len(hosts) > 0 {
			p.dirtySources[key] = true
		}
	case len(hosts) > 0: // an IngressClass has changed which Ingresses are served, or how
		for key := range p.translations {
			p.dirtySources[key] = true
		}
		for _, ing := range p.index.Served() {
			p.dirtySources[ingressapi.KeyOf(ing)] = true
		}
	}
}

func (p *Plan) markDependents(key api.Key) { maps.Copy(p.dirtySources, p.dependents[key]) }

func (p *Plan) markPasswords(secret api.Key) {
	for _, layout := range passwordLayouts {
		if source := (passwordSource{secret, layout}); p.passwords[source] > 0 {
			p.dirtyPasswords[source] = true
		}
	}
}

func (p *Plan) observePolicy(key api.Key, o api.Object) {
	all := slices.DeleteFunc(p.networkPolicies[key.Namespace], func(policy *networkingv1.NetworkPolicy) bool { return policy.Name == key.Name })
	if policy, ok := o.(*networkingv1.NetworkPolicy); ok {
		i, _ := slices.BinarySearchFunc(all, key.Name, func(policy *networkingv1.NetworkPolicy, name string) int { return strings.Compare(policy.Name, name) })
		all = slices.Insert(all, i, policy)
	}
	p.networkPolicies[key.Namespace] = all
	if len(all) == 0 {
		delete(p.networkPolicies, key.Namespace)
	}
	p.markDependents(policiesKey(key.Namespace))
	p.markPolicyBackends(key.Namespace)
}

func (p *Plan) markPolicyBackends(namespace string) {
	maps.Copy(p.dirtyBackends, p.policyBackends[namespace])
}

// SeeLabels records that the labels of a pod in a namespace may have changed. It takes the place
// of [Plan.See] for the pods of other nodes.
func (p *Plan) SeeLabels(namespace string) {
	for port := range p.policyBackends[namespace] {
		if port.service.Namespace == namespace && p.subjectToPolicies(port) {
			p.dirtyBackends[port] = true
		}
	}
}

// flushSources translates the changed objects, and marks the hosts and backends that they affect.
func (p *Plan) flushSources(u *table.Update) {
	changed := map[string]bool{}
	for key := range p.dirtySources {
		changed[key.Namespace] = true
	}
	for namespace := range changed {
		p.markLimitChanges(namespace)
	}
	for key := range p.dirtySources {
		previous := p.translations[key]
		current := p.translate(key)
		p.translations[key] = current
		if current == nil {
			delete(p.translations, key)
		}
		p.indexTranslation(previous, -1)
		p.indexTranslation(current, 1)
		p.recordStatusAddresses(key)
		if !reflect.DeepEqual(previous.chain(), current.chain()) {
			u.Chains[chainName(key)] = current.chain()
		}
	}
	if u.Reset {
		p.addAllSources(u)
	}
	for source := range p.dirtyPasswords {
		var users *table.Passwords
		if p.passwords[source] > 0 {
			users, _ = source.load(p.cluster) // the leader reports the problems
		}
		if users != nil || !u.Reset { // nil is a deletion, which a whole table does not need
			u.Passwords[source.String()] = users
		}
	}
	p.dirtySources = map[api.Key]bool{}
	p.dirtyPasswords = map[passwordSource]bool{}
}

// markLimitChanges marks the objects that have entered or left their namespace's limit.
func (p *Plan) markLimitChanges(namespace string) {
	previous, current := p.overLimit[namespace], p.index.Refused(namespace)
	for _, refused := range []map[api.Key]string{previous, current} {
		for key := range refused {
			if previous[key] != current[key] {
				p.dirtySources[key] = true
			}
		}
	}
	p.overLimit[namespace] = current
	if current == nil {
		delete(p.overLimit, namespace)
	}
}

// indexTranslation adds a translation to the plan's indexes, or removes it if n is -1. t may be nil.
func (p *Plan) indexTranslation(t *translation, n int) {
	if t == nil {
		return
	}
	for key := range t.dependencies {
		p.dependents.set(key, t.key, n > 0)
	}
	for host := range t.rules {
		p.dirtyHosts[host] = true
	}
	p.adjustRefCounts(t.uses, n)
}

func (p *Plan) addAllSources(u *table.Update) {
	for key, t := range p.translations {
		if chain := t.chain(); chain != nil {
			u.Chains[chainName(key)] = chain
		}
	}
	for source := range p.passwords {
		p.dirtyPasswords[source] = true
	}
}
