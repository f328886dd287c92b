package server

import (
	"sync"
	"time"
)

// This file measures how long each backend has had no request, so that idle workloads can be scaled to zero.

// activity records the requests to a backend, including upgraded connections and streams. It passes
// from one version of the backend to the next. Untracked backends have one too, because a stream
// can be older than the request to report the backend's idle time (backend.tracked). A nil activity records nothing.
type activity struct {
	mu       sync.Mutex
	inFlight int
	last     time.Time // when a request last ended; zero: none has
}

// inheritActivity returns the activity for a backend that replaces old, which may be nil.
func inheritActivity(old *backend) *activity {
	if old != nil {
		return old.activity
	}
	return new(activity)
}

// beginRequest counts a request to a backend. The caller must call end on the result.
func (s *snapshot) beginRequest(name string) *activity {
	b := s.backends[name]
	if b == nil {
		return nil
	}
	b.activity.mu.Lock()
	defer b.activity.mu.Unlock()
	b.activity.inFlight++
	return b.activity
}

func (a *activity) end() {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.inFlight--
	a.last = time.Now()
}

// idleTimes returns the value of [table.Stats.Idle].
func (s *snapshot) idleTimes() map[string]time.Duration {
	var idle map[string]time.Duration
	for name, b := range s.backends {
		if !b.tracked {
			continue
		}
		if d, used := b.activity.idle(); used {
			if idle == nil {
				idle = map[string]time.Duration{}
			}
			idle[name] = d
		}
	}
	return idle
}

func (a *activity) idle() (d time.Duration, used bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.inFlight > 0 {
		return 0, true
	}
	return time.Since(a.last), !a.last.IsZero()
}
