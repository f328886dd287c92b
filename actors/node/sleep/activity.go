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

// This file detects idle Services for scale to zero. It samples conntrack and the ingress, and lists the
// Services in use in an annotation of the Node. A Service is idle after marker.After without a connection.
// Before it sleeps, it drains: every node holds (queues) its new connections, and confirms that none is open by
// reporting the Service's resourceVersion as drained.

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
	active     map[api.Key]*service // the Services that were used within their marker.After
	draining   map[api.Key]*service
	nextSample time.Time // of the next sample; zero: none is needed
	pauseEnd   time.Time // no periodic sample starts earlier
	sampling   bool      // a sample is in flight
	failing    bool      // the last sample failed
}

// reportState tracks the Node's annotation.
type reportState struct {
	node           *corev1.Node // nil: there is no Node object yet
	drainedVersion uint64       // drains are confirmed up to this resourceVersion
	problem        string       // why the node cannot hold connections
	text           string       // of the annotation
	stale          bool         // text must be rebuilt
	busy           bool         // a write is in flight, or is being waited out
	failures       int
}

type (
	// sample is the effect that measures idle times.
	sample struct {
		started        time.Time
		drainedVersion uint64 // what the report may confirm afterwards
	}
	sampled struct {
		sample
		flows    map[netip.AddrPort]time.Duration // idle times from conntrack, by destination
		backends map[string]time.Duration         // of the ingress, by namespace/service:port
		err      error
	}
)

// sampleInterval gives at least four samples within the Service's idle timeout.
func sampleInterval(v *service) time.Duration { return min(v.marker.After/4, maxSampleInterval) }

// sampleBy schedules a sample no later than t, but not before pauseEnd.
func (a *activity) sampleBy(t time.Time) {
	a.nextSample = earliest(a.nextSample, t)
	if a.nextSample.Before(a.pauseEnd) {
		a.nextSample = a.pauseEnd
	}
}

// resume takes over the report of the previous agent, whose connections may have been recent.
func (s *state) resume(now time.Time) {
	if s.report.node == nil {
		return
	}
	previous := sleep.ReportOf(s.report.node)
	s.report.drainedVersion = previous.Drained
	s.report.stale = true
	for _, v := range s.services {
		if _, active := slices.BinarySearch(previous.Active, v.id); active {
			s.recordUse(v, now, now)
		}
	}
}

// recordUse records that a Service had a connection at a time.
func (s *state) recordUse(svc *service, at, now time.Time) {
	if at.After(svc.lastUsed) {
		svc.lastUsed = at
	}
	if s.services[svc.key] == svc && now.Sub(svc.lastUsed) < svc.marker.After {
		s.setActive(svc, true)
		s.activity.sampleBy(now.Add(sampleInterval(svc)))
	}
}

func (s *state) setActive(svc *service, active bool) {
	if active == (s.activity.active[svc.key] != nil) {
		return
	}
	s.report.stale = true
	if active {
		s.activity.active[svc.key] = svc
	} else {
		delete(s.activity.active, svc.key)
	}
}

// drainableVersion returns the highest version up to which the kernel holds the connections of every
// draining Service.
func (s *state) drainableVersion() (version uint64) {
	pending := ^uint64(0) // the lowest version whose rules are not in the kernel yet; the maximum if there is none
	for _, svc := range s.activity.draining {
		if slices.ContainsFunc(svc.ports, func(p *port) bool { return !s.isHolding(p.chain) }) {
			pending = min(pending, svc.version)
		}
	}
	for _, svc := range s.activity.draining {
		if svc.version < pending {
			version = max(version, svc.version)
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
	drained := s.drainableVersion()
	noDrainToConfirm := a.failing || drained <= s.report.drainedVersion
	if due := !a.nextSample.IsZero() && !now.Before(a.nextSample); !due && noDrainToConfirm {
		return nil
	}
	a.sampling = true
	a.nextSample = time.Time{}
	return []effect{sample{now, drained}}
}

// sampled updates the active Services. After an error, nothing becomes idle or drained.
func (s *state) sampled(m sampled, now time.Time) (todo []effect) {
	a := &s.activity
	a.pauseEnd = now.Add(min(pauseFactor*now.Sub(m.started), maxSampleInterval))
	if m.err != nil && !a.failing {
		todo = append(todo, warn{"cannot tell which Services are idle, so no workload scales to zero", m.err})
	}
	a.sampling = false
	a.failing = m.err != nil
	if !a.failing {
		s.applySample(m, now)
	}
	for _, services := range []map[api.Key]*service{s.running, a.active} {
		for _, v := range services {
			a.sampleBy(now.Add(sampleInterval(v)))
		}
	}
	return todo
}

// applySample updates when each Service was last used. A held connection counts as use.
func (s *state) applySample(m sampled, now time.Time) {
	for to, idle := range m.flows {
		if p := s.portAt(to); p != nil && p.service.marker.Phase != sleep.Sleeping {
			s.recordUse(p.service, now.Add(-idle), m.started)
		}
	}
	for backend, idle := range m.backends {
		serviceName, _, _ := strings.Cut(backend, ":") // backend is namespace/name:port
		namespace, name, _ := strings.Cut(serviceName, "/")
		if svc := s.running[api.Key{Resource: "services", Namespace: namespace, Name: name}]; svc != nil {
			s.recordUse(svc, now.Add(-idle), m.started)
		}
	}
	for _, b := range s.held.byChain {
		s.recordUse(b.service, now, now)
	}
	for _, svc := range s.activity.active {
		s.setActive(svc, m.started.Sub(svc.lastUsed) < svc.marker.After)
	}
	if m.drainedVersion > s.report.drainedVersion {
		s.report.drainedVersion = m.drainedVersion
		s.report.stale = true
	}
}

// writeReport updates the Node's annotation.
func (s *state) writeReport() []effect {
	r := &s.report
	if r.busy || r.node == nil {
		return nil
	}
	if r.stale {
		report := sleep.Report{Drained: r.drainedVersion, Error: r.problem}
		for _, v := range s.activity.active {
			report.Active = append(report.Active, v.id)
		}
		slices.Sort(report.Active)
		r.text = report.String()
		r.stale = false
	}
	changes := sleep.Annotate(r.node, sleep.NodeAnnotation, r.text)
	if len(changes) == 0 {
		return nil
	}
	r.busy = true
	return []effect{commit{changes[0]}} // Annotate returns at most one change
}

// reported handles the result of writeReport.
func (s *state) reported(results []command.Result, err error) (todo []effect) {
	r := &s.report
	if err == nil {
		err = results[0].Err // of the commit's only change
	}
	if err == nil {
		r.busy, r.failures = false, 0
		return nil
	}
	r.failures++
	if r.failures == 1 && !apierrors.IsConflict(err) {
		todo = append(todo, warn{"failed to report which Services are in use", err})
	}
	return append(todo, retryLater{backoff.Delay(r.failures, retryMin, retryMax)})
}
