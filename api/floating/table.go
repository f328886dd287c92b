package floating

import (
	"cmp"
	"encoding/json"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/phrase"
)

// Key is the ConfigMap that stores the [Table]. A cluster that never had a pool has none.
var Key = api.Key{Resource: api.ConfigMaps, Namespace: "kube-system", Name: "troupe-addresses"}

const dataKey = "table"

// Owner identifies what an address is allocated to.
type Owner string

// The owners that are not Services.
const (
	API     Owner = "api"
	Ingress Owner = "ingress"
)

const servicePrefix, gatewayPrefix = "service/", "gateway/"

// ServiceOwner returns the Owner for a Service.
func ServiceOwner(namespace, name string) Owner { return Owner(servicePrefix + namespace + "/" + name) }

// Service returns the key of the Service that o stands for, if it stands for one.
func (o Owner) Service() (key api.Key, ok bool) {
	rest, ok := strings.CutPrefix(string(o), servicePrefix)
	namespace, name, _ := strings.Cut(rest, "/")
	return api.Key{Resource: "services", Namespace: namespace, Name: name}, ok
}

// Describe names the owner in a message.
func (o Owner) Describe() phrase.Text {
	if key, ok := o.Service(); ok {
		return phrase.Format("the Service %s", key)
	}
	if rest, ok := strings.CutPrefix(string(o), gatewayPrefix); ok {
		namespace, name, _ := strings.Cut(rest, "/")
		return phrase.Format("the Gateway %s", api.Key{Resource: gatewayapi.Gateways, Namespace: namespace, Name: name})
	}
	if o == API {
		return phrase.Plain("the API")
	}
	return phrase.Plain("the " + o)
}

// Request is an owner's need for an address of one family.
type Request struct {
	Owner   Owner
	Family  clusternet.Family
	Address string // may be malformed; empty means any

	annotation string // from which Address comes, if it does
	sharing    sharing
	optional   bool // the owner does without, if the pool lacks the family
}

// Requests returns the requests of the API, or of the ingress without [IngressSettings].
func (o Owner) Requests() []Request {
	return []Request{{Owner: o}, {Owner: o, Family: clusternet.IPv6, optional: true}}
}

// RequestOf returns the first of [RequestsOf].
func RequestOf(svc *corev1.Service) (r Request, ok bool) {
	if all := RequestsOf(svc); len(all) > 0 {
		return all[0], true
	}
	return r, false
}

// RequestsOf returns one request for each family of a Service that the built-in load balancer serves.
func RequestsOf(svc *corev1.Service) (all []Request) {
	if svc == nil || !api.WantsBuiltInBalancer(svc) {
		return nil
	}
	families := clusternet.ServiceFamilies(svc)
	required := ptr.Deref(svc.Spec.IPFamilyPolicy, "") == corev1.IPFamilyPolicyRequireDualStack
	for i, f := range families {
		address, key := annotatedAddress(svc, f)
		address = cmp.Or(address, requestedIn(f, families, svc.Spec.LoadBalancerIP))
		all = append(all, Request{
			Owner: ServiceOwner(svc.Namespace, svc.Name), Family: f, Address: address,
			annotation: key, sharing: sharingOf(svc, key), optional: i > 0 && !required && address == "",
		})
	}
	return all
}

// requestedIn returns a requested address if it belongs to the request of the family f. An address that
// is malformed, or in none of the owner's families, belongs to the primary one, which reports it.
func requestedIn(f clusternet.Family, families []clusternet.Family, text string) string {
	a, err := netip.ParseAddr(text)
	switch inOwnersFamilies := err == nil && slices.Contains(families, clusternet.FamilyOf(a)); {
	case inOwnersFamilies && f.Has(a):
		return a.String()
	case !inOwnersFamilies && f == families[0]:
		return text
	}
	return ""
}

// addressSource names the source of r.Address in a message.
func (r Request) addressSource() string {
	if strings.HasPrefix(string(r.Owner), gatewayPrefix) {
		return "the address"
	}
	return cmp.Or(r.annotation, "loadBalancerIP")
}

// Tolerates reports whether r keeps the address a while it cannot get the requested one. An
// annotation may have been written for an add-on's pool, so it does not take a working address away.
func (r Request) Tolerates(a netip.Addr) bool {
	return r.annotation != "" && r.Family.Has(a) || r.Accepts(a)
}

// Accepts reports whether a satisfies the request.
func (r Request) Accepts(a netip.Addr) bool {
	return r.Family.Has(a) && (r.Address == "" || r.Address == a.String())
}

// Table is the cluster's pool and its allocations. Only the leader writes it.
type Table struct {
	Pool Pool `json:"pool"`
	// APIPort is the port on which every server listens at the API's address.
	APIPort     uint16       `json:"apiPort,omitempty"`
	Allocations []Allocation `json:"allocations,omitempty"` // sorted by address, which Services can share
	// InUse lists the addresses that a pending request cannot get because a host or an external IP has them.
	InUse []netip.Addr `json:"inUse,omitempty"`
	// Ingress is a copy of the settings with which the allocations were made.
	Ingress IngressSettings `json:"ingress,omitzero"`
}

// Allocation is an address with its owner and its holder.
type Allocation struct {
	Address netip.Addr   `json:"address"`
	Owner   Owner        `json:"owner"`
	Subnet  netip.Prefix `json:"subnet,omitzero"` // invalid if the leader had no interface in it
	Node    string       `json:"node,omitempty"`  // the holder; empty if no node is eligible
	// Generation increases whenever Node changes.
	Generation uint64 `json:"generation,omitempty"`
}

// Replica is a server's copy of the cluster state, such as its hub.
type Replica[R Record] interface {
	Get(api.Key) (R, bool)
}

// Record is a stored object.
type Record interface {
	Object() (api.Object, error)
}

// Read returns the replica's table, which is empty if there is none.
func Read[R Record](replica Replica[R]) (t Table) {
	if record, ok := replica.Get(Key); ok {
		if o, err := record.Object(); err == nil {
			t, _ = Decode(o)
		}
	}
	return t
}

// Decode reads the table from its ConfigMap. A missing or malformed one gives an empty table and false.
func Decode(o api.Object) (t Table, ok bool) {
	c, ok := o.(*corev1.ConfigMap)
	if !ok {
		return Table{}, false
	}
	if err := json.Unmarshal([]byte(c.Data[dataKey]), &t); err != nil {
		return Table{}, false
	}
	return t, true
}

// Data returns the data of the table's ConfigMap.
func (t Table) Data() map[string]string {
	text, _ := json.MarshalIndent(t, "", "  ") // no field can fail to encode
	return map[string]string{dataKey: string(text) + "\n"}
}

// Active reports whether the cluster has a pool.
func (t Table) Active() bool { return !t.Pool.Empty() }

// Of returns an owner's first allocation, which is that of IPv4 if it has two, or the zero Allocation.
func (t Table) Of(o Owner) Allocation {
	if i := slices.IndexFunc(t.Allocations, func(a Allocation) bool { return a.Owner == o }); i >= 0 {
		return t.Allocations[i]
	}
	return Allocation{}
}

// For returns the allocation of a request's owner in the request's family, or the zero Allocation.
func (t Table) For(r Request) Allocation {
	if i := slices.IndexFunc(t.Allocations, func(a Allocation) bool { return a.Owner == r.Owner && r.Family.Has(a.Address) }); i >= 0 {
		return t.Allocations[i]
	}
	return Allocation{}
}

// AddressOf returns an owner's first address, which is invalid if it has none.
func (t Table) AddressOf(o Owner) netip.Addr { return t.Of(o).Address }

// APIEndpoint is [Table.APIEndpointOf] for IPv4.
func (t Table) APIEndpoint() netip.AddrPort { return t.APIEndpointOf(clusternet.IPv4) }

// APIEndpointOf returns the API's floating address and port, which are invalid if it has none in the family.
func (t Table) APIEndpointOf(f clusternet.Family) netip.AddrPort {
	if a := t.For(Request{Owner: API, Family: f}).Address; a.IsValid() {
		return netip.AddrPortFrom(a, t.APIPort)
	}
	return netip.AddrPort{}
}

// Problem is why a request cannot be satisfied, as the reason and message of an event.
type Problem struct {
	Reason  string
	Message phrase.Text
}

// Problem explains why r has no address. It is zero if r has one, or is about to get one.
func (t Table) Problem(r Request) Problem {
	owners := make(map[netip.Addr]Owner, len(t.Allocations))
	for _, a := range t.Allocations {
		if a.Owner == r.Owner && r.Accepts(a.Address) {
			return Problem{}
		}
		owners[a.Address] = a.Owner
	}
	pool := t.Pool.Of(r.Family)
	if r.Address == "" {
		if pool.Empty() && t.Active() {
			return Problem{catalog.AddressPoolExhausted, phrase.Format("no floating %s address: the pool %s has none; add a range to --address-pool, or set ipFamilyPolicy to PreferDualStack", r.Family, t.Pool)}
		}
		for a := range pool.All() {
			if owners[a] == "" && !slices.Contains(t.InUse, a) {
				return Problem{}
			}
		}
		return Problem{catalog.AddressPoolExhausted, phrase.Format("no floating address: every address of the pool %s is in use; extend --address-pool, or delete a LoadBalancer Service", pool)}
	}
	switch a, _ := netip.ParseAddr(r.Address); { // no pool contains the zero Addr
	case !t.Pool.Contains(a):
		return Problem{catalog.AddressNotInPool, phrase.Format("%s %q is not in the address pool %s; choose an address of the pool, or remove the field", r.addressSource(), r.Address, t.Pool)}
	case !pool.Contains(a):
		return Problem{catalog.AddressNotInPool, phrase.Format("%s %s is not an %s address; change it or spec.ipFamilies", r.addressSource(), a, r.Family)}
	case owners[a] != "":
		return Problem{catalog.AddressTaken, phrase.Format("%s %s is allocated to %s; choose another address, or remove the field", r.addressSource(), a, owners[a].Describe())}
	case slices.Contains(t.InUse, a):
		return Problem{catalog.AddressTaken, phrase.Format("%s %s is used by a host on the network or is in a Service's externalIPs; choose another address, or free this one", r.addressSource(), a)}
	}
	return Problem{}
}
