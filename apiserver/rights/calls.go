package rights

import (
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// MaxCalls is how many why, history, trace and volume calls a restricted user can have in progress.
// Such a call can scan the whole history or replica, and may continue after the client has cancelled it.
const MaxCalls = 8

// callCounts counts the calls in progress by user name.
type callCounts struct {
	mu     sync.Mutex
	byUser map[string]int
}

// BeginCall counts a call against [MaxCalls] until end is called, or returns a gRPC error.
func (v *Viewer) BeginCall() (end func(), err error) {
	c, name := v.calls, nameOf(v.user)
	if c == nil { // administrators have no limit
		return func() {}, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byUser[name] == MaxCalls {
		return nil, status.Errorf(codes.ResourceExhausted, "user %q has %d why, history, trace or volume requests in progress: try again when one has finished", name, MaxCalls)
	}
	if c.byUser == nil {
		c.byUser = map[string]int{}
	}
	c.byUser[name]++
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.byUser[name]--
		if c.byUser[name] == 0 {
			delete(c.byUser, name)
		}
	}, nil
}
