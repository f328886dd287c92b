package diskusage

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	surveyWait    = time.Second
	surveyTimeout = 10 * time.Minute
	// A result is reused for this many times the duration of its survey, unless the usage changes.
	reuseFactor = 200
)

// Meter measures on request, and reuses the result, because a survey visits every file. It is safe for concurrent use.
type Meter struct {
	Dir     string // selects the file system
	DataDir string
	Runtime Runtime

	mu       sync.Mutex
	running  bool
	result   []Consumer
	surveyed unix.Statfs_t // at the start of the survey that gave result
	expires  time.Time
}

// Consumers returns the consumers, largest first. If a survey takes long, it continues in the background, and
// Consumers returns the previous result or nil. The caller must not modify the result.
func (m *Meter) Consumers() []Consumer {
	if done := m.startIfDue(); done != nil {
		select {
		case <-done:
		case <-time.After(surveyWait):
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.result
}

// startIfDue returns nil unless it has started a survey.
func (m *Meter) startIfDue() <-chan struct{} {
	s := survey{dir: m.Dir, dataDir: m.DataDir, runtime: m.Runtime}
	if unix.Statfs(m.Dir, &s.fs) != nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	changed := differsByAPercent(s.fs.Bfree, m.surveyed.Bfree, s.fs.Blocks) || differsByAPercent(s.fs.Ffree, m.surveyed.Ffree, s.fs.Files)
	due := changed || time.Now().After(m.expires)
	if m.running || !due {
		return nil
	}
	if changed {
		m.result = nil // it could advise deleting data that no longer fills the disk
	}
	m.running = true
	done := make(chan struct{})
	go func() {
		defer close(done)
		m.run(s)
	}()
	return done
}

func (m *Meter) run(s survey) {
	ctx, cancel := context.WithTimeout(context.Background(), surveyTimeout)
	defer cancel()
	began := time.Now()
	result := s.consumers(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running = false
	m.result, m.surveyed = result, s.fs
	m.expires = time.Now().Add(reuseFactor * time.Since(began))
}

func differsByAPercent(a, b, total uint64) bool { return max(a, b)-min(a, b) > total/100 }
