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

// Routes is a netproxy.Routes in memory, for tests: it refuses what the kernel
// refuses, and fails when it is told to.
type Routes struct {
	mu       sync.Mutex
	links    []pathset.Link
	paths    pathset.Paths
	fail     error
	changes  int
	watchers map[int]func()
	issued   int
	answer   pathset.Answer
	asked    []string
	noIPv6   bool
}

// NewRoutes returns one of a machine with links.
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
	r.tell()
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
	return r.paths.Apply(pathset.Change{}), r.fail
}

// Change implements [netproxy.Routes].
func (r *Routes) Change(_ context.Context, c pathset.Change) error {
	r.mu.Lock()
	err := r.fail
	if err == nil {
		next := r.paths.Apply(c)
		if err = r.refuses(next); err == nil {
			r.paths = next
			r.changes++
		}
	}
	r.mu.Unlock()
	if err == nil && !c.Empty() {
		r.tell()
	}
	return err
}

// refuses says what the kernel would not take.
func (r *Routes) refuses(p pathset.Paths) error {
	if p.Tunnel == nil && len(p.Neighbours)+len(p.Ends) > 0 {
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
		on := func(p netip.Prefix) bool { return p.Masked().Contains(route.Via) && p.Addr() != route.Via }
		if route.Via.Is4() && !slices.ContainsFunc(r.links[i].Prefixes, on) { // IPv6 routes have the flag onlink
			return fmt.Errorf("route to %v: next hop %v has invalid gateway", pods, route.Via)
		}
	}
	return nil
}

// Ask implements [netproxy.Routes]. Everybody answers as Answer said last.
func (r *Routes) Ask(_ context.Context, q pathset.Question) (pathset.Answer, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.asked = append(r.asked, q.To.Name)
	return r.answer, r.fail
}

// Answer is what the network lets pass from now on.
func (r *Routes) Answer(a pathset.Answer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.answer = a
}

// Asked are the machines that were asked since the last call.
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
	r.issued++
	id := r.issued
	r.watchers[id] = changed
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.watchers, id)
	}, nil
}

func (r *Routes) tell() {
	r.mu.Lock()
	var told []func()
	for _, id := range slices.Sorted(maps.Keys(r.watchers)) {
		told = append(told, r.watchers[id])
	}
	r.mu.Unlock()
	for _, f := range told {
		f()
	}
}

// Edit is somebody else's change.
func (r *Routes) Edit(edit func(p *pathset.Paths)) {
	r.mu.Lock()
	edit(&r.paths)
	r.mu.Unlock()
	r.tell()
}

// SetLinks gives the machine other links; routes over those that are gone go too.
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
	r.tell()
}

// Paths are those that there now are.
func (r *Routes) Paths() pathset.Paths {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.paths.Apply(pathset.Change{})
}

// Changes is how many there were.
func (r *Routes) Changes() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changes
}

// Fail lets every call fail with err, until it is called with nil.
func (r *Routes) Fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fail = err
}
