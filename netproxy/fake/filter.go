package fake

import (
	"context"
	"sync"

	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// Filter implements [netproxy.Filter]. The zero value has no rules.
type Filter struct {
	mu      sync.Mutex
	rules   *policyset.Rules
	err     error
	changed func()
}

// Change implements [netproxy.Filter].
func (f *Filter) Change(_ context.Context, previous, desired *policyset.Rules) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.err != nil:
		return f.err
	case previous != nil && desired != nil && previous != f.rules:
		return netproxy.ErrDiffers
	}
	f.rules = desired
	return nil
}

// Watch implements [netproxy.Filter].
func (f *Filter) Watch(changed func()) (stop func(), err error) {
	set := func(to func()) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.changed = to
	}
	set(changed)
	return func() { set(nil) }, nil
}

// Rules returns the current rules.
func (f *Filter) Rules() *policyset.Rules {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.rules
}

// Fail makes Change return err. nil clears the fault.
func (f *Filter) Fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
}

// Flush simulates another program that deletes the rules.
func (f *Filter) Flush() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.rules = nil
	if f.changed != nil {
		f.changed()
	}
}
