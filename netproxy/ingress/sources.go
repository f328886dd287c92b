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
	readers      setMap[api.Key, api.Key]      // the translations that depend on a key
	refused      map[string]map[api.Key]string // the limit that each object exceeded at the last Flush, by namespace
	passwords    map[passwordSource]int        // how many chains use them

	networkPolicies map[string][]*networkingv1.NetworkPolicy // by namespace, sorted by name
	guarded         setMap[string, servicePort]              // authentication backends that NetworkPolicies can restrict, by the client's and the Service's namespace

	dirtySources   map[api.Key]bool
	dirtyPasswords map[passwordSource]bool
}

func newSourceSet() sourceSet {
	return sourceSet{
		translations: map[api.Key]*translation{}, readers: setMap[api.Key, api.Key]{}, refused: map[string]map[api.Key]string{},
		passwords: map[passwordSource]int{}, networkPolicies: map[string][]*networkingv1.NetworkPolicy{}, guarded: setMap[string, servicePort]{},
		dirtySources: map[api.Key]bool{}, dirtyPasswords: map[passwordSource]bool{},
	}
}

// setMap holds a set for each key.
type setMap[K, V comparable] map[K]map[V]bool

func (m setMap[K, V]) set(key K, member V, present bool) {
	if m[key] == nil {
		m[key] = map[V]bool{}
	}
	if m[key][member] = true; !present {
		delete(m[key], member)
	}
	if len(m[key]) == 0 {
		delete(m, key)
	}
}

// observeSource records a changed Ingress, IngressClass or Middleware. The change can also alter the size
// limits of the namespace's Secrets, or those of all namespaces for a class.
func (p *Plan) seeSource(key api.Key, o api.Object) {
	passwordLimit, certificateLimit := p.index.MaxPasswordBytes(key.Namespace), p.index.MaxCertificateBytes(key.Namespace)
	hosts := p.index.See(key, o)
	if certificateLimit != p.index.MaxCertificateBytes(key.Namespace) || key.Resource == ingressapi.Classes {
		for _, ing := range p.index.Served() {
			if key.Namespace == "" || ing.Namespace == key.Namespace {
				p.touchHosts(ingressapi.Hosts(ing))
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
	switch p.touchHosts(hosts); {
	case ingressapi.IsMiddleware(key.Resource):
		p.dirtySources[key] = true
		p.touchReaders(ingressapi.MiddlewareIDKey(ingressapi.MiddlewareID(key)))
	case key.Resource == ingressapi.Ingresses:
		if p.noteAddresses(key); len(hosts) > 0 {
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

func (p *Plan) touchReaders(key api.Key) { maps.Copy(p.dirtySources, p.readers[key]) }

func (p *Plan) touchPasswords(secret api.Key) {
	for _, layout := range passwordLayouts {
		if source := (passwordSource{secret, layout}); p.passwords[source] > 0 {
			p.dirtyPasswords[source] = true
		}
	}
}

func (p *Plan) seePolicy(key api.Key, o api.Object) {
	all := slices.DeleteFunc(p.networkPolicies[key.Namespace], func(policy *networkingv1.NetworkPolicy) bool { return policy.Name == key.Name })
	if policy, ok := o.(*networkingv1.NetworkPolicy); ok {
		i, _ := slices.BinarySearchFunc(all, key.Name, func(policy *networkingv1.NetworkPolicy, name string) int { return strings.Compare(policy.Name, name) })
		all = slices.Insert(all, i, policy)
	}
	if p.networkPolicies[key.Namespace] = all; len(all) == 0 {
		delete(p.networkPolicies, key.Namespace)
	}
	p.touchReaders(policiesKey(key.Namespace))
	p.touchGuarded(key.Namespace)
}

func (p *Plan) touchGuarded(namespace string) { maps.Copy(p.dirtyBackends, p.guarded[namespace]) }

// SeeLabels records that the labels of a pod in a namespace may have changed. It takes the place
// of [Plan.See] for the pods of other nodes.
func (p *Plan) SeeLabels(namespace string) {
	for port := range p.guarded[namespace] {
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
		p.followLimit(namespace)
	}
	for key := range p.dirtySources {
		was, is := p.translations[key], p.translate(key)
		if p.translations[key] = is; is == nil {
			delete(p.translations, key)
		}
		p.track(was, -1)
		p.track(is, 1)
		if p.noteAddresses(key); !reflect.DeepEqual(was.chain(), is.chain()) {
			u.Chains[chainName(key)] = is.chain()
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
		if users != nil || !u.Reset {
			u.Passwords[source.String()] = users
		}
	}
	p.dirtySources, p.dirtyPasswords = map[api.Key]bool{}, map[passwordSource]bool{}
}

// followLimit marks the objects that have entered or left their namespace's limit.
func (p *Plan) followLimit(namespace string) {
	was, is := p.refused[namespace], p.index.Refused(namespace)
	for _, refused := range []map[api.Key]string{was, is} {
		for key := range refused {
			if was[key] != is[key] {
				p.dirtySources[key] = true
			}
		}
	}
	if p.refused[namespace] = is; is == nil {
		delete(p.refused, namespace)
	}
}

// track adds a translation to the plan's indexes, or removes it if n is -1. t may be nil.
func (p *Plan) track(t *translation, n int) {
	if t == nil {
		return
	}
	for key := range t.reads {
		p.readers.set(key, t.key, n > 0)
	}
	for host := range t.rules {
		p.dirtyHosts[host] = true
	}
	p.countUses(t.uses, n)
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
