package ingressapi

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/troupe-sh/troupe/api"
)

// Index tracks which Ingresses are served and which namespace owns each host. Updating it costs
// time in proportion to the changed Ingress, except for a change of an IngressClass.
//
// The oldest served Ingress that claims a host, or the wildcard that covers it, owns the host
// for its namespace. Nobody owns the host "".
type Index struct {
	classes         ClassSet
	ingresses       map[api.Key]*networkingv1.Ingress
	served          map[api.Key]bool
	claims          map[string][]api.Key         // served Ingresses by host, oldest first
	hostsByWildcard map[string]map[string]bool   // claimed hosts by the wildcard that covers them
	users           map[api.Key]map[api.Key]bool // served Ingresses by their Services and Sources

	paths           map[Path][]api.Key // served Ingresses by path, oldest first
	namespaceClaims map[hostClaim]int  // the number of served Ingresses per host and namespace

	classAnnotations map[string]map[string]string
	sharedWith       map[api.Key]NamespaceSet // the ShareAnnotation of each served Ingress
	middlewares      map[string][]*Middleware // by ID, oldest first
	ledgers          map[string]*ledger       // each namespace's usage of NamespaceLimit
}

// IndexResources are what an [Index] must see, with the classes first.
var IndexResources = []string{Classes, Ingresses, Middlewares, LegacyMiddlewares}

// NewIndex returns an empty index.
func NewIndex() *Index {
	return &Index{
		classes: ClassSet{}, ingresses: map[api.Key]*networkingv1.Ingress{}, served: map[api.Key]bool{},
		claims: map[string][]api.Key{}, hostsByWildcard: map[string]map[string]bool{}, users: map[api.Key]map[api.Key]bool{},
		paths: map[Path][]api.Key{}, namespaceClaims: map[hostClaim]int{},
		classAnnotations: map[string]map[string]string{},
		sharedWith:       map[api.Key]NamespaceSet{}, middlewares: map[string][]*Middleware{}, ledgers: map[string]*ledger{},
	}
}

// See records an object of [IndexResources], or its deletion if o is nil, and ignores other
// resources. It returns the hosts whose routes or owner may have changed, possibly repeated.
func (x *Index) See(key api.Key, o api.Object) (hosts []string) {
	switch key.Resource {
	case Ingresses:
		ing, _ := o.(*networkingv1.Ingress)
		if was := x.ingresses[key]; was != nil && ing != nil && SameRoutes(was, ing) {
			x.ingresses[key] = ing
			return nil
		}
		hosts = x.unclaim(key)
		delete(x.ingresses, key)
		if ing != nil {
			x.ingresses[key] = ing
			hosts = append(hosts, x.claim(key)...)
		}
	case Middlewares, LegacyMiddlewares:
		x.seeMiddleware(key, o)
	case Classes:
		name, was := key.Name, x.classAnnotations[key.Name]
		delete(x.classes, name)
		delete(x.classAnnotations, name)
		if class, ok := o.(*networkingv1.IngressClass); ok {
			x.classes[name], x.classAnnotations[name] = class.Spec.Controller, class.Annotations
		}
		reconfigured := !maps.Equal(was, x.classAnnotations[name])
		for key, ing := range x.ingresses {
			servingChanged := x.Serves(ing) != x.served[key]
			usesChangedClass := reconfigured && cmp.Or(ClassOf(ing), Class) == name
			if servingChanged || usesChangedClass {
				hosts = append(hosts, x.unclaim(key)...)
				hosts = append(hosts, x.claim(key)...)
			}
		}
	}
	return hosts
}

// SameRoutes reports whether two versions of an Ingress differ in nothing that affects routing.
func SameRoutes(a, b *networkingv1.Ingress) bool {
	return a.UID == b.UID && maps.Equal(a.Annotations, b.Annotations) && equality.Semantic.DeepEqual(a.Spec, b.Spec)
}

// claim adds a stored Ingress to the lookup tables if the built-in ingress serves it. It returns the affected hosts.
func (x *Index) claim(key api.Key) []string {
	ing := x.ingresses[key]
	if !x.Serves(ing) {
		return nil
	}
	x.served[key] = true
	x.sharedWith[key] = parseNamespaces(ing.Annotations[ShareAnnotation])
	x.addCost(key, charge{created: ing.CreationTimestamp.Time, cost: CostOf(ing), passwordSecret: AuthSecret(ing), certificates: Certificates(ing)})
	for _, host := range Hosts(ing) {
		addByAge(x, x.claims, host, key)
		x.namespaceClaims[hostClaim{host, key.Namespace}]++
		if wildcard := Wildcard(host); wildcard != "" {
			addMember(x.hostsByWildcard, wildcard, host)
		}
	}
	for _, used := range referencedKeys(ing) {
		addMember(x.users, used, key)
	}
	for _, path := range Paths(ing) {
		addByAge(x, x.paths, path, key)
	}
	return x.Affected(ing)
}

// unclaim undoes claim, and returns the affected hosts. x.ingresses must still hold the version that was claimed.
func (x *Index) unclaim(key api.Key) []string {
	if !x.served[key] {
		return nil
	}
	ing := x.ingresses[key]
	delete(x.served, key)
	delete(x.sharedWith, key)
	x.removeCost(key)
	for _, host := range Hosts(ing) {
		claim := hostClaim{host, key.Namespace}
		x.namespaceClaims[claim]--
		if x.namespaceClaims[claim] == 0 {
			delete(x.namespaceClaims, claim)
		}
		removeByAge(x, x.claims, host, key)
		if len(x.claims[host]) == 0 {
			removeMember(x.hostsByWildcard, Wildcard(host), host)
		}
	}
	for _, used := range referencedKeys(ing) {
		removeMember(x.users, used, key)
	}
	for _, path := range Paths(ing) {
		removeByAge(x, x.paths, path, key)
	}
	return x.Affected(ing)
}

// referencedKeys returns the Secrets, ConfigMap, Services and Middlewares that ing depends on.
func referencedKeys(ing *networkingv1.Ingress) []api.Key {
	keys := append(Sources(ing), ServiceKeys(ing)...)
	for _, name := range strings.SplitN(ing.Annotations[MiddlewaresAnnotation], ",", MaxMiddlewares) {
		if id, _, ok := strings.Cut(name, "@"); ok { // Traefik's form is ID@PROVIDER
			keys = append(keys, MiddlewareIDKey(strings.TrimSpace(id)))
		}
	}
	return keys
}

// Affected returns the hosts of ing and the claimed hosts that its wildcards cover.
func (x *Index) Affected(ing *networkingv1.Ingress) []string {
	hosts := Hosts(ing)
	for _, host := range hosts {
		hosts = append(hosts, slices.Sorted(maps.Keys(x.hostsByWildcard[host]))...)
	}
	return hosts
}

// CompareAge orders Ingresses by creation time, then by namespace and name.
func CompareAge(a, b *networkingv1.Ingress) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
}

// Classes returns the IngressClasses. The caller must not modify the result.
func (x *Index) Classes() ClassSet { return x.classes }

// ClassAnnotations returns the annotations of an IngressClass. The caller must not modify the result.
func (x *Index) ClassAnnotations(name string) map[string]string { return x.classAnnotations[name] }

// Serves reports whether the built-in ingress is responsible for ing.
func (x *Index) Serves(ing *networkingv1.Ingress) bool { return x.classes.Serves(ing) }

// Ingress returns the served Ingress with a key, or nil.
func (x *Index) Ingress(key api.Key) *networkingv1.Ingress {
	if !x.served[key] {
		return nil
	}
	return x.ingresses[key]
}

// Len returns the number of served Ingresses.
func (x *Index) Len() int { return len(x.served) }

// Served returns the served Ingresses, oldest first.
func (x *Index) Served() []*networkingv1.Ingress {
	all := x.resolve(slices.Collect(maps.Keys(x.served)))
	slices.SortFunc(all, CompareAge)
	return all
}

// NoneBefore reports whether no served Ingress was created before t.
func (x *Index) NoneBefore(t time.Time) bool {
	for key := range x.served {
		if x.ingresses[key].CreationTimestamp.Time.Before(t) {
			return false
		}
	}
	return true
}

// Claimants returns the served Ingresses that claim exactly host, oldest first.
func (x *Index) Claimants(host string) []*networkingv1.Ingress { return x.resolve(x.claims[host]) }

// Users returns the served Ingresses that refer to a Service, Secret or ConfigMap, sorted by key.
func (x *Index) Users(key api.Key) []*networkingv1.Ingress {
	return x.resolve(slices.SortedFunc(maps.Keys(x.users[key]), api.Key.Compare))
}

func (x *Index) resolve(keys []api.Key) []*networkingv1.Ingress {
	all := make([]*networkingv1.Ingress, len(keys))
	for i, key := range keys {
		all[i] = x.ingresses[key]
	}
	return all
}

// Owner returns the Ingress that owns host for its namespace, or nil.
func (x *Index) Owner(host string) (owner *networkingv1.Ingress) {
	for _, name := range []string{host, Wildcard(host)} {
		keys := x.claims[name]
		claimed := name != "" && len(keys) > 0
		if claimed && (owner == nil || CompareAge(x.ingresses[keys[0]], owner) < 0) {
			owner = x.ingresses[keys[0]]
		}
	}
	return owner
}

// Allows reports whether ing may use host: no other namespace owns the host, or the owner shares it.
func (x *Index) Allows(ing *networkingv1.Ingress, host string) bool {
	owner := x.Owner(host)
	return owner == nil || owner.Namespace == ing.Namespace || x.sharedWith[KeyOf(owner)].Has(ing.Namespace)
}

// NamespaceSet is the value of an annotation that lists namespaces.
type NamespaceSet map[string]bool

// Has reports whether the set names a namespace, or all.
func (s NamespaceSet) Has(namespace string) bool { return s[namespace] || s["*"] }

func parseNamespaces(list string) NamespaceSet {
	if list == "" {
		return nil
	}
	set := NamespaceSet{}
	for namespace := range strings.SplitSeq(list, ",") {
		set[strings.TrimSpace(namespace)] = true
	}
	return set
}

// Takeover returns a host that another namespace would lose if ing were stored, and the host's
// owner. That happens when an older Ingress is edited to claim the host.
func (x *Index) Takeover(ing *networkingv1.Ingress) (host string, owner *networkingv1.Ingress) {
	if !x.Serves(ing) {
		return "", nil
	}
	for _, host := range x.Affected(ing) {
		if owner := x.Owner(host); owner != nil && owner.Namespace != ing.Namespace && CompareAge(ing, owner) < 0 {
			return host, owner
		}
	}
	return "", nil
}

func addMember[K, V comparable](sets map[K]map[V]bool, key K, member V) {
	if sets[key] == nil {
		sets[key] = map[V]bool{}
	}
	sets[key][member] = true
}

func removeMember[K, V comparable](sets map[K]map[V]bool, key K, member V) {
	delete(sets[key], member)
	if len(sets[key]) == 0 {
		delete(sets, key)
	}
}
