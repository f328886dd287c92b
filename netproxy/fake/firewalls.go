package fake

import (
	"context"
	"sync"

	"github.com/troupe-sh/troupe/netproxy"
)

// Firewalls is an in-memory [netproxy.Firewalls] with one firewall, which either has Troupe's allow rules
// or lacks them.
type Firewalls struct {
	mu         sync.Mutex
	state      netproxy.Admission // the blocking firewalls (Left) and the need to poll (Mute) that Admit reports
	allowed    bool
	err        error
	admitCalls int
	changed    func()
}

// Admit implements [netproxy.Firewalls].
func (f *Firewalls) Admit(context.Context, netproxy.Passage) (netproxy.Admission, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.admitCalls++
	result := f.state
	if !f.allowed && f.err == nil && len(result.Left) == 0 {
		f.allowed = true
		result.Made = []string{"the firewall"}
	}
	return result, f.err
}

// Watch implements [netproxy.Firewalls].
func (f *Firewalls) Watch(changed func()) (stop func(), err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.changed = changed
	return func() {}, nil
}

// Load simulates a firewall reload, which removes the allow rules. If left or err is set, Admit returns it
// and cannot add the rules. If mute is set, the watcher is not notified.
func (f *Firewalls) Load(left []netproxy.Barrier, mute bool, err error) {
	f.mu.Lock()
	f.allowed = false
	f.state = netproxy.Admission{Left: left, Mute: mute}
	f.err = err
	changed := f.changed
	f.mu.Unlock()
	if changed != nil && !mute {
		changed()
	}
}

// Room returns whether the firewall has the allow rules, and the number of calls to Admit.
func (f *Firewalls) Room() (allowed bool, admitCalls int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.allowed, f.admitCalls
}
