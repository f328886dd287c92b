package process

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/control"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// retiredTimeout bounds how long a retired proxy can delay an update of the current one.
const retiredTimeout = 5 * time.Second

// retiredSet holds the ingress proxy processes that were replaced or stopped. They accept no more
// connections, and exit when their clients have left.
type retiredSet struct {
	mu       sync.Mutex
	sessions map[string]*session // the control connections, by socket path
}

// add retires proxies, and keeps their sessions until they exit.
func (r *retiredSet) add(ctx context.Context, sessions []*session) error {
	var errs []error
	for _, s := range sessions {
		if _, err := s.call(ctx, control.Message{Op: control.OpRetire}, nil); err != nil && !errors.Is(err, errExited) {
			errs = append(errs, fmt.Errorf("stop the ingress proxy: %w", err))
			s.close()
			continue
		}
		r.mu.Lock()
		if r.sessions == nil {
			r.sessions = map[string]*session{}
		}
		r.sessions[s.path] = s
		r.mu.Unlock()
		go r.forgetAtExit(s)
	}
	return errors.Join(errs...)
}

func (r *retiredSet) forgetAtExit(s *session) {
	<-s.done
	os.Remove(s.path)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.sessions, s.path)
}

func (r *retiredSet) has(path string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sessions[path] != nil
}

func (r *retiredSet) closeUnlessKept(s *session) {
	if !r.has(s.path) {
		s.close()
	}
}

func (r *retiredSet) list() []*session {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.sessions))
}

// updateBackends sends the endpoints of u, so that the remaining clients follow a rollout. The
// routes stay, because a proxy of another release could ignore a new rule's access control, and so
// do the backends that only those routes need. A proxy that does not respond is given up.
func (r *retiredSet) updateBackends(ctx context.Context, u *table.Update) {
	for _, s := range r.list() {
		partial := &table.Update{Settings: u.Settings, Challenges: u.Challenges, LoopID: u.LoopID, Addresses: u.Addresses, Backends: maps.Clone(u.Backends)}
		maps.DeleteFunc(partial.Backends, func(_ string, b *table.Backend) bool { return b == nil }) // nil would delete the backend
		bounded, cancel := context.WithTimeout(ctx, retiredTimeout)
		if _, err := s.call(bounded, control.Message{Op: control.OpUpdate, Update: partial}, nil); err != nil && ctx.Err() == nil {
			s.close()
		}
		cancel()
	}
}

// drain waits until no retired proxy has a request in flight to addr.
func (r *retiredSet) drain(ctx context.Context, addr netip.Addr) error {
	for _, s := range r.list() {
		if _, err := s.call(ctx, control.Message{Op: control.OpDrain, Address: addr}, nil); err != nil && !errors.Is(err, errExited) {
			return err
		}
	}
	return nil
}
