package hang

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"
)

// The restart limit, for each name of a process.
const (
	maxKills   = 5
	killWindow = 10 * time.Minute
)

// eventLifetime leaves an agent that is still starting the time to write an Event.
const eventLifetime = 10 * time.Minute

// The reasons of Events.
const (
	ReasonUnresponsive = "ProcessUnresponsive"
	ReasonRestarted    = "ProcessRestarted"
)

// Event is a warning about the node.
type Event struct {
	Reason, Message string
	at              time.Time
}

// Unresponsive is a process whose response is overdue.
type Unresponsive struct {
	Name  string
	Since time.Time
	Cause Cause
}

// Monitor checks the processes of one node, and remembers what it has found. It is safe for concurrent use.
type Monitor struct {
	host host
	log  *slog.Logger

	mu           sync.Mutex
	unresponsive map[*silence]Unresponsive
	kills        map[string][]time.Time // by Process.Name
	events       []Event
}

// NewMonitor returns a Monitor that tests the data disk by overwriting the first byte of probeFile, but only
// while a process is silent. If the file does not exist, the disk counts as working.
func NewMonitor(probeFile string, log *slog.Logger) *Monitor {
	return &Monitor{host: newLinux(probeFile), log: log, unresponsive: map[*silence]Unresponsive{}, kills: map[string][]time.Time{}}
}

// Unresponsive lists the processes whose response is overdue, the longest first.
func (m *Monitor) Unresponsive() []Unresponsive {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.SortedFunc(maps.Values(m.unresponsive), func(a, b Unresponsive) int { return a.Since.Compare(b.Since) })
}

// Events returns the recent events, the oldest first.
func (m *Monitor) Events() []Event {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events = slices.DeleteFunc(m.events, func(e Event) bool { return time.Since(e.at) > eventLifetime })
	return slices.Clone(m.events)
}

// Record adds an event.
func (m *Monitor) Record(reason, message string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events = append(m.events, Event{reason, message, time.Now()})
}

func (m *Monitor) report(s *silence, u Unresponsive) {
	m.mu.Lock()
	_, reported := m.unresponsive[s]
	m.unresponsive[s] = u
	m.mu.Unlock()
	if !reported {
		m.Record(ReasonUnresponsive, fmt.Sprintf("No response from %s since %s", u.Name, u.Since.UTC().Format(time.RFC3339)))
	}
}

func (m *Monitor) clearReport(s *silence) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.unresponsive, s)
}

func (m *Monitor) withinLimit(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.kills[name] = slices.DeleteFunc(m.kills[name], func(at time.Time) bool { return time.Since(at) > killWindow })
	return len(m.kills[name]) < maxKills
}

func (m *Monitor) countKill(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.kills[name] = append(m.kills[name], time.Now())
}
