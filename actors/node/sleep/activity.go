package sleep

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/internal/backoff"
)

const (
	// maxSampleInterval is how long conntrack remembers a connection that was reset.
	maxSampleInterval = 10 * time.Second
	// pauseFactor bounds the cost of short idle periods: periodic samples pause for this multiple of
	// the last sample's duration. The sample that confirms a drain does not wait.
	pauseFactor = 20
	retryMin    = 5 * time.Millisecond
	retryMax    = 5 * time.Second
)

// activity is what the node knows about the use of its Services.
type activity struct {
	active   map[api.Key]*service
	draining map[api.Key]*service
	due      time.Time // of the next sample; zero: none is needed
	pauseEnd time.Time // no periodic sample starts earlier
	sampling bool
	failing  bool
}

type reportState struct {
	node     *corev1.Node // nil: there is no Node object yet
	drained  uint64
	problem  string
	text     string // of the annotation
	stale    bool   // text must be rebuilt
	busy     bool   // a write is in flight, or is being waited out
	failures int
}

type (
	// sample is the effect that measures idle times.
	sample struct {
		started time.Time
		drained uint64 // what the report may confirm afterwards
	}
	sampled struct {
		sample
		flows    map[netip.AddrPort]time.Duration
		backends map[string]time.Duration // of the ingress, by namespace/service:port
		err      error
	}
)

func sampleInterval(v *service) time.Duration { return min(v.marker.After/4, maxSampleInterval) }

func (a *activity) sampleBy(t time.Time) {
	if a.due = earliest(a.due, t); a.due.Before(a.pauseEnd) {
		a.due = a.pauseEnd
	}
}

// resume takes over the report of the previous agent, whose connections may have been recent.
func (s *state) resume(now time.Time) {
	if s.report.node == nil {
		return
	}
	previous := sleep.ReportOf(s.report.node)
	s.report.drained, s.report.stale = previous.Drained, true
	for _, v := range s.services {
		if _, active := slices.BinarySearch(previous.Active, v.id); active {
			s.use(v, now, now)
		}
	}
}

// use records that a Service had a connection at a time.
func (s *state) use(v *service, at, now time.Time) {
	if at.After(v.used) {
		v.used = at
	}
	if s.services[v.key] == v && now.Sub(v.used) < v.marker.After {
		s.setActive(v, true)
		s.activity.sampleBy(now.Add(sampleInterval(v)))
	}
}

func (s *state) setActive(v *service, active bool) {
	if active == (s.activity.active[v.key] != nil) {
		return
	}
	if s.activity.active[v.key], s.report.stale = v, true; !active {
		delete(s.activity.active, v.key)
	}
}

// drainable returns the highest version up to which the kernel holds the connections of every
// draining Service.
func (s *state) drainable() (version uint64) {
	pending := ^uint64(0)
	for _, v := range s.activity.draining {
		if slices.ContainsFunc(v.ports, func(p *port) bool { return !s.holds(p.chain) }) {
			pending = min(pending, v.version)
		}
	}
	for _, v := range s.activity.draining {
		if v.version < pending {
			version = max(version, v.version)
		}
	}
	return version
}

// startSample samples when that is due, or when a draining Service waits for this node.
func (s *state) startSample(now time.Time) []effect {
	a := &s.activity
	if a.sampling {
		return nil
	}
	drained := s.drainable()
	noDrainToConfirm := a.failing || drained <= s.report.drained
	if due := !a.due.IsZero() && !now.Before(a.due); !due && noDrainToConfirm {
		return nil
	}
	a.sampling, a.due = true, time.Time{}
	return []effect{sample{now, drained}}
}

// sampled updates the active Services. After an error, nothing becomes idle or drained.
func (s *state) sampled(m sampled, now time.Time) (todo []effect) {
	a := &s.activity
	a.pauseEnd = now.Add(min(pauseFactor*now.Sub(m.started), maxSampleInterval))
	if m.err != nil && !a.failing {
		todo = append(todo, warn{"cannot tell which Services are idle, so no workload scales to zero", m.err})
	}
	if a.sampling, a.failing = false, m.err != nil; !a.failing {
		s.applySample(m, now)
	}
	for _, services := range []map[api.Key]*service{s.running, a.active} {
		for _, v := range services {
			a.sampleBy(now.Add(sampleInterval(v)))
		}
	}
	return todo
}

func (s *state) applySample(m sampled, now time.Time) {
	for to, idle := range m.flows {
		if p := s.portAt(to); p != nil && p.service.marker.Phase != sleep.Sleeping {
			s.use(p.service, now.Add(-idle), m.started)
		}
	}
	for backend, idle := range m.backends {
		name, _, _ := strings.Cut(backend, ":")
		namespace, name, _ := strings.Cut(name, "/")
		if v := s.running[api.Key{Resource: "services", Namespace: namespace, Name: name}]; v != nil {
			s.use(v, now.Add(-idle), m.started)
		}
	}
	for _, b := range s.held.byChain {
		s.use(b.service, now, now)
	}
	for _, v := range s.activity.active {
		s.setActive(v, m.started.Sub(v.used) < v.marker.After)
	}
	if m.drained > s.report.drained {
		s.report.drained, s.report.stale = m.drained, true
	}
}

// writeReport updates the Node's annotation.
func (s *state) writeReport() []effect {
	r := &s.report
	if r.busy || r.node == nil {
		return nil
	}
	if r.stale {
		report := sleep.Report{Drained: r.drained, Error: r.problem}
		for _, v := range s.activity.active {
			report.Active = append(report.Active, v.id)
		}
		slices.Sort(report.Active)
		r.text, r.stale = report.String(), false
	}
	changes := sleep.Annotate(r.node, sleep.NodeAnnotation, r.text)
	if len(changes) == 0 {
		return nil
	}
	r.busy = true
	return []effect{commit{changes[0]}}
}

func (s *state) reported(results []command.Result, err error) (todo []effect) {
	r := &s.report
	if err == nil {
		err = results[0].Err
	}
	if err == nil {
		r.busy, r.failures = false, 0
		return nil
	}
	if r.failures++; r.failures == 1 && !apierrors.IsConflict(err) {
		todo = append(todo, warn{"failed to report which Services are in use", err})
	}
	return append(todo, retryLater{backoff.Delay(r.failures, retryMin, retryMax)})
}
