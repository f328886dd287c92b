package fake

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// Routes is an in-memory netproxy.Routes. It rejects the changes that the kernel rejects, and supports
// fault injection.
type Routes struct {
	mu          sync.Mutex
	links       []pathset.Link
	paths       pathset.Paths // the simulated kernel's routes and tunnel
	fail        error
	changes     int
	watchers    map[int]func()
	lastWatchID int
	answer      pathset.Answer // the result of every probe
	asked       []string       // the names of the probed nodes
	noIPv6      bool
}

// NewRoutes returns empty Routes for a host with the given links.
func NewRoutes(links ...pathset.Link) *Routes {
	return &Routes{links: links, paths: pathset.None(), watchers: map[int]func(){}}
}

// HasIPv6 implements [netproxy.Routes].
func (r *Routes) HasIPv6() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.noIPv6
}

// SetIPv6 enables or disables IPv6 on the host. It is enabled at first.
func (r *Routes) SetIPv6(enabled bool) {
	r.mu.Lock()
	r.noIPv6 = !enabled
	r.mu.Unlock()
	r.notify()
}

// Links implements [netproxy.Routes].
func (r *Routes) Links(context.Context) ([]pathset.Link, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.links), r.fail
}

// Read implements [netproxy.Routes].
func (r *Routes) Read(context.Context) (pathset.Paths, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.paths.Apply(pathset.Change{}), r.fail // an empty change makes a copy
}

// Change implements [netproxy.Routes].
func (r *Routes) Change(_ context.Context, c pathset.Change) error {
	r.mu.Lock()
	err := r.fail
	if err == nil {
		next := r.paths.Apply(c)
		if err = r.validate(next); err == nil {
			r.paths = next
			r.changes++
		}
	}
	r.mu.Unlock()
	if err == nil && !c.Empty() {
		r.notify()
	}
	return err
}

// validate returns an error if the kernel would reject p.
func (r *Routes) validate(p pathset.Paths) error {
	hasTunnelEntries := len(p.Neighbours)+len(p.Ends) > 0
	if p.Tunnel == nil && hasTunnelEntries {
		return fmt.Errorf("link %s: not found", pathset.TunnelName)
	}
	for pods, route := range p.Routes {
		if route.Link == pathset.TunnelName {
			if p.Tunnel == nil || !p.Tunnel.Up {
				return fmt.Errorf("route to %v: link %s is not up", pods, route.Link)
			}
			continue
		}
		i := slices.IndexFunc(r.links, func(l pathset.Link) bool { return l.Name == route.Link })
		if i < 0 {
			return fmt.Errorf("route to %v: link %s: not found", pods, route.Link)
		}
		reachesGateway := func(p netip.Prefix) bool { return p.Masked().Contains(route.Via) && p.Addr() != route.Via }
		if route.Via.Is4() && !slices.ContainsFunc(r.links[i].Prefixes, reachesGateway) { // IPv6 routes have the flag onlink
			return fmt.Errorf("route to %v: next hop %v has invalid gateway", pods, route.Via)
		}
	}
	return nil
}

// Ask implements [netproxy.Routes]. It returns the result set by [Routes.Answer].
func (r *Routes) Ask(_ context.Context, q pathset.Question) (pathset.Answer, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.asked = append(r.asked, q.To.Name)
	return r.answer, r.fail
}

// Answer sets the result of all later probes.
func (r *Routes) Answer(a pathset.Answer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.answer = a
}

// Asked returns the nodes that were probed since the last call.
func (r *Routes) Asked() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	asked := r.asked
	r.asked = nil
	return asked
}

// Watch implements [netproxy.Routes].
func (r *Routes) Watch(changed func()) (stop func(), err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastWatchID++
	id := r.lastWatchID
	r.watchers[id] = changed
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.watchers, id)
	}, nil
}

func (r *Routes) notify() {
	r.mu.Lock()
	var watchers []func()
	for _, id := range slices.Sorted(maps.Keys(r.watchers)) {
		watchers = append(watchers, r.watchers[id])
	}
	r.mu.Unlock()
	for _, f := range watchers {
		f()
	}
}

// Edit simulates a change by another program, and notifies the watchers.
func (r *Routes) Edit(edit func(p *pathset.Paths)) {
	r.mu.Lock()
	edit(&r.paths)
	r.mu.Unlock()
	r.notify()
}

// SetLinks replaces the host's links, and deletes the routes over removed links.
func (r *Routes) SetLinks(links ...pathset.Link) {
	r.mu.Lock()
	r.links = links
	for pods, route := range r.paths.Routes {
		named := func(l pathset.Link) bool { return l.Name == route.Link }
		if route.Link != pathset.TunnelName && !slices.ContainsFunc(links, named) {
			delete(r.paths.Routes, pods)
		}
	}
	r.mu.Unlock()
	r.notify()
}

// Paths returns a copy of the current paths.
func (r *Routes) Paths() pathset.Paths {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.paths.Apply(pathset.Change{})
}

// Changes returns the number of successful calls to Change.
func (r *Routes) Changes() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changes
}

// Fail makes Links, Read, Change and Ask return err. nil clears the fault.
func (r *Routes) Fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fail = err
}
