package server

import (
	"iter"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// snapshot is the compiled route table. It is immutable, and shares unchanged parts with its predecessor.
type snapshot struct {
	settings     table.Settings
	listeners    map[uint16]table.Listener
	challenges   map[string]string // the responses to ACME challenges, by token
	loopID       string            // identifies this cluster in the CDN-Loop header
	addresses    table.Addresses
	hosts        map[hostKey]*host
	backends     map[string]*backend
	certificates map[string]lazyCertificate
	chains       map[string]*chain // lists of filters
	passwords    map[string]*passwordFile
	tenants      map[string]*tenant // resource limits, by namespace
}

// hostKey identifies a host. The name of a wildcard is the domain after its first dot.
type hostKey struct {
	scope string // the group of hosts to which it belongs; each listener serves certain scopes
	kind  hostKind
	name  string
}

type hostKind uint8

const (
	exactHost hostKind = iota
	oneLabel           // *.example.org
	anyLabels          // **.example.org
)

func keyOf(h table.Host) hostKey {
	if domain, ok := strings.CutPrefix(h.Name, "**."); ok {
		return hostKey{h.Scope, anyLabels, domain}
	}
	if domain, ok := strings.CutPrefix(h.Name, "*."); ok {
		return hostKey{h.Scope, oneLabel, domain}
	}
	return hostKey{h.Scope, exactHost, h.Name}
}

// withUpdate returns s after u, and the backends that u replaced or deleted.
func (s *snapshot) withUpdate(u *table.Update, endpoints *endpointSet, log *slog.Logger) (next *snapshot, released []*backend) {
	next = &snapshot{
		settings: u.Settings, challenges: u.Challenges, loopID: u.LoopID, addresses: u.Addresses,
		listeners:    editable(s.listeners, true, false), // always copied, and never reset
		hosts:        editable(s.hosts, len(u.Hosts) > 0, u.Reset),
		backends:     editable(s.backends, len(u.Backends) > 0, u.Reset),
		certificates: compileAll(s.certificates, u.Certificates, u.Reset, deferParsing(log), log),
		chains:       compileAll(s.chains, u.Chains, u.Reset, compileChain, log),
		passwords:    compileAll(s.passwords, u.Passwords, u.Reset, newPasswordFile, log),
		tenants:      s.tenants,
	}
	if u.Reset || len(u.Chains) > 0 {
		next.tenants = tenantsOf(next.chains, s.tenants)
	}
	for _, l := range u.Listeners { // closed listeners keep their entries for their remaining clients
		next.listeners[l.Port] = l
	}
	for _, h := range u.Hosts {
		if key := keyOf(h); h.Empty() {
			delete(next.hosts, key)
		} else {
			next.hosts[key] = compileHost(h, s.hosts[key], log)
		}
	}
	if u.Reset {
		released = slices.AppendSeq(released, maps.Values(s.backends))
	}
	for name, b := range u.Backends {
		if old := next.backends[name]; old != nil {
			released = append(released, old)
		}
		delete(next.backends, name)
		if b != nil {
			next.backends[name] = endpoints.acquire(b)
			next.backends[name].activity = inheritActivity(s.backends[name])
		}
	}
	return next, released
}

// compileAll returns current after the changes. An entry that does not compile is deleted.
func compileAll[Spec, V any](current map[string]V, changes map[string]*Spec, reset bool, compile func(string, *Spec) (V, error), log *slog.Logger) map[string]V {
	next := editable(current, len(changes) > 0, reset)
	for name, spec := range changes {
		delete(next, name)
		if spec == nil {
			continue
		}
		if compiled, err := compile(name, spec); err != nil {
			log.Warn("an entry of the route table is invalid", slog.String("name", name), slog.Any("error", err))
		} else {
			next[name] = compiled
		}
	}
	return next
}

// editable returns a map that can be written to if changed or reset is set, and otherwise m.
func editable[K comparable, V any](m map[K]V, changed, reset bool) map[K]V {
	switch {
	case reset || m == nil:
		return map[K]V{}
	case changed:
		return maps.Clone(m)
	}
	return m
}

// matchingHosts yields the hosts that match name, the most specific first.
func (s *snapshot) matchingHosts(scopes []string, name string) iter.Seq[*host] {
	return func(yield func(*host) bool) {
		try := func(kind hostKind, name string) bool {
			for _, scope := range scopes {
				if h := s.hosts[hostKey{scope, kind, name}]; h != nil && !yield(h) {
					return false
				}
			}
			return true
		}
		if name != "" && !try(exactHost, name) {
			return
		}
		_, domain, more := strings.Cut(name, ".")
		if more && !try(oneLabel, domain) {
			return
		}
		for ; more; _, domain, more = strings.Cut(domain, ".") {
			if !try(anyLabels, domain) {
				return
			}
		}
		try(exactHost, "") // the catch-all host
	}
}

// route returns the rule for a request, or nil. It falls back from specific hosts to wildcards, but
// after a host with an owner, only rules of that namespace can match.
func (s *snapshot) route(scopes []string, x *exchange) *rule {
	owner := ""
	var claim *host // a named host without an owner keeps its requests in its scope
	for h := range s.matchingHosts(scopes, x.host) {
		if claim != nil && h.scope != claim.scope {
			continue
		}
		if found := h.match(x, owner); found != nil {
			return found
		}
		if owner == "" {
			owner = h.owner
			if owner == "" && h.named {
				claim = h
			}
		}
	}
	return nil
}
