package server

import (
	"sync"
	"time"
)

// This file measures how long each backend has had no request, so that idle workloads can be scaled to zero.

// usage records the requests to a backend, including upgraded connections and streams. It passes
// from one version of the backend to the next. Untracked backends have one too, because a stream
// can be older than the request to report the backend's idle time (backend.tracked). A nil usage records nothing.
type usage struct {
	mu       sync.Mutex
	inFlight int
	last     time.Time // when a request last ended; zero: none has
}

// inheritUsage returns the usage for a backend that replaces old, which may be nil.
func inheritUsage(old *backend) *usage {
	if old != nil {
		return old.usage
	}
	return new(usage)
}

// beginRequest counts a request to a backend. The caller must call end on the result.
func (s *snapshot) beginRequest(name string) *usage {
	b := s.backends[name]
	if b == nil {
		return nil
	}
	b.usage.mu.Lock()
	defer b.usage.mu.Unlock()
	b.usage.inFlight++
	return b.usage
}

func (u *usage) end() {
	if u == nil {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.inFlight--
	u.last = time.Now()
}

// idleTimes returns the value of [table.Stats.Idle].
func (s *snapshot) idleTimes() map[string]time.Duration {
	var idle map[string]time.Duration
	for name, b := range s.backends {
		if !b.tracked {
			continue
		}
		if d, used := b.usage.idle(); used {
			if idle == nil {
				idle = map[string]time.Duration{}
			}
			idle[name] = d
		}
	}
	return idle
}

func (u *usage) idle() (d time.Duration, used bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.inFlight > 0 {
		return 0, true
	}
	return time.Since(u.last), !u.last.IsZero()
}
