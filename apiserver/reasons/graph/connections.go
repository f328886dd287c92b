package graph

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/hostrefs"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// Short names for the results of a connection.
const (
	NotObserved  = messages.ConnectionResult_CONNECTION_RESULT_UNSPECIFIED
	Established  = messages.ConnectionResult_CONNECTION_RESULT_ESTABLISHED
	Refused      = messages.ConnectionResult_CONNECTION_RESULT_REFUSED
	NoResponse   = messages.ConnectionResult_CONNECTION_RESULT_NO_RESPONSE
	NameNotFound = messages.ConnectionResult_CONNECTION_RESULT_NAME_NOT_FOUND
	LookupFailed = messages.ConnectionResult_CONNECTION_RESULT_LOOKUP_FAILED
)

var outcomes = map[messages.ConnectionResult]string{
	Established: "established", Refused: "refused", NoResponse: "no response", NameNotFound: "name not found", LookupFailed: "lookup failed",
}

const (
	// fallbackTime is how close to a success a failure counts as the attempt at another address of the same name.
	fallbackTime       = 500 * time.Millisecond
	maxConnectionEdges = 12 // of one pod
)

// Connection is a destination of a pod, with the latest result.
type Connection struct {
	Target   api.Key        // a Service or pod; zero if the destination is outside the cluster, missing or unreadable
	Host     string         // the name that the app uses, if known
	Address  netip.AddrPort // at most a port if the name did not resolve, or for NotObserved
	Result   messages.ConnectionResult
	Count    int64
	LastSeen time.Time // zero for a connection that was opened long ago
	Worked   bool      // an attempt has succeeded, if not the latest
	Where    string    // the part of the spec that has Host, if any: "its variable DB_URL"
}

// Failed reports whether the latest attempt failed.
func (c Connection) Failed() bool { return c.Result != Established && c.Result != NotObserved }

// Outcome returns the result in words.
func (c Connection) Outcome() string { return outcomes[c.Result] }

// String returns the destination, by name if possible.
func (c Connection) String() string {
	host := cmp.Or(c.Host, c.Target.Name, c.Address.Addr().String())
	if c.Address.Port() == 0 {
		return host
	}
	return net.JoinHostPort(host, strconv.Itoa(int(c.Address.Port())))
}

// Key returns the destination as the end of an [Edge].
func (c Connection) Key() api.Key { return cmp.Or(c.Target, api.Key{Name: c.String()}) }

// Connections returns the destinations that a pod has recently dialed, the failing ones first.
func Connections(v view.View, p *corev1.Pod) (all []Connection) {
	v = v.Optional()
	refs := hostrefs.InSpec(&p.Spec)
	for _, m := range v.Activity(p).GetConnections() {
		c := Connection{Host: m.Host, Result: m.Result, Count: m.Count, Worked: m.Result == Established}
		if c.Outcome() == "" { // of a newer node
			continue
		}
		c.Address, _ = netip.ParseAddrPort(m.Address)
		if m.LastSeen != nil {
			c.LastSeen = m.LastSeen.AsTime()
		}
		if c.Address.Addr().IsLoopback() {
			c.Host = "localhost"
		} else {
			c.Target = targetOf(v, p, c)
		}
		if i := slices.IndexFunc(refs, func(r hostrefs.Ref) bool { return r.Host == c.Host }); i >= 0 {
			c.Where = refs[i].Where
		}
		if i := slices.IndexFunc(all, func(other Connection) bool { return other.Target == c.Target && other.String() == c.String() }); i >= 0 {
			all[i] = latest(all[i], c)
		} else {
			all = append(all, c)
		}
	}
	working := slices.DeleteFunc(slices.Clone(all), Connection.Failed)
	return append(slices.DeleteFunc(all, func(c Connection) bool { return !c.Failed() }), working...)
}

func latest(a, b Connection) Connection {
	validUntil := func(c Connection) time.Time {
		if c.Failed() {
			return c.LastSeen
		}
		return c.LastSeen.Add(fallbackTime)
	}
	if validUntil(b).After(validUntil(a)) {
		a, b = b, a
	}
	a.Worked = a.Worked || b.Worked
	return a
}

func targetOf(v view.View, client *corev1.Pod, c Connection) api.Key {
	address := c.Address.Addr().String()
	for _, record := range v.Snapshot().Index(api.AddressTerm(address), "services") {
		if canCheck(v, record.Key) {
			return namingService(v, record.Key)
		}
	}
	if key, ok := hostrefs.Service(c.Host, client.Namespace, v.Domain); ok && canCheck(v, key) { // headless, or an alias
		return key
	}
	name, subdomain, _ := strings.Cut(c.Host, ".")
	if svc, ok := hostrefs.Service(subdomain, client.Namespace, v.Domain); ok && canCheck(v, svc) {
		if p := view.Named[*corev1.Pod](v, svc.Namespace, name); p != nil && p.Spec.Subdomain == svc.Name {
			return api.KeyOf(p)
		}
	}
	return PodWithIP(v, client.Namespace, c.Address.Addr())
}

// namingService returns the headless Service for which a Service provides the stable address, or else key.
func namingService(v view.View, key api.Key) api.Key {
	if svc := view.Get[*corev1.Service](v, key); svc == nil || !dockercompat.ForwardsAllPorts(svc) {
		return key
	}
	for _, svc := range view.AllOf[*corev1.Service](v, key.Namespace) {
		if svc.Annotations[dockercompat.StableAddressAnnotation] == key.Name {
			return api.KeyOf(svc)
		}
	}
	return key
}

// PodWithIP returns the pod that has an address now, or the zero key. An empty namespace means all.
func PodWithIP(v view.View, namespace string, address netip.Addr) api.Key {
	if !v.NeedList("pods", namespace) {
		return api.Key{}
	}
	type podsByAddress string
	return view.Once(v, podsByAddress(namespace), func() map[string]api.Key {
		keys := map[string]api.Key{}
		for _, p := range view.AllOf[*corev1.Pod](v, namespace) {
			for _, ip := range p.Status.PodIPs {
				if !p.Spec.HostNetwork && !api.Ended(p.Status.Phase) {
					keys[ip.IP] = api.KeyOf(p)
				}
			}
		}
		return keys
	})[address.String()]
}

// canCheck reports whether a Service exists, and the user could check it with "why --from".
func canCheck(v view.View, service api.Key) bool {
	return service.Name != "" && v.Exists(service) && v.NeedList("pods", service.Namespace)
}

// Declared returns the Services that p's spec names, but that are not among its observed connections. A pod's own
// Service is omitted: the pod usually advertises that address.
func Declared(v view.View, p *corev1.Pod, observed []Connection) (all []Connection) {
	v = v.Optional()
	if p.Status.PodIP == "" || api.Ended(p.Status.Phase) {
		return nil
	}
	for _, ref := range hostrefs.InSpec(&p.Spec) {
		key, ok := hostrefs.Service(ref.Host, p.Namespace, v.Domain)
		if !ok || !canCheck(v, key) || slices.ContainsFunc(observed, func(c Connection) bool { return c.Target == key && c.Address.IsValid() }) {
			continue
		}
		svc := view.Get[*corev1.Service](v, key)
		aliased := slices.ContainsFunc(p.Spec.HostAliases, func(a corev1.HostAlias) bool { return slices.Contains(a.Hostnames, ref.Host) })
		if !aliased && svc.Spec.Type != corev1.ServiceTypeExternalName && !SelectsPod(svc, p) {
			all = append(all, Connection{Target: key, Host: ref.Host, Address: netip.AddrPortFrom(netip.Addr{}, uint16(ref.Port)), Where: ref.Where})
		}
	}
	return all
}

// connections takes the edges from the spec only if there is no record of the real ones.
func connections(v view.View, p *corev1.Pod) (all []Edge) {
	found := Connections(v, p)
	if v.Activity(p) == nil {
		found = Declared(v, p, nil)
	}
	for _, c := range found {
		e := Edge{From: api.KeyOf(p), To: c.Key(), Type: ConnectsTo, Failing: c.Failed()}
		if port := c.Address.Port(); port != 0 {
			e.Label = strconv.Itoa(int(port))
		}
		if c.Failed() {
			e.Label = strings.TrimSpace(e.Label + " " + c.Outcome())
		}
		withinPod := e.To == e.From || c.Address.Addr().IsLoopback() && !c.Failed()
		if !withinPod && len(all) < maxConnectionEdges && !slices.ContainsFunc(all, func(other Edge) bool { return other.To == e.To }) {
			all = append(all, e)
		}
	}
	return all
}
