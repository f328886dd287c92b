package sleep

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/sleep"
)

// This file is the node's side of the protocol that stops an idle workload without cutting a connection. The leader
// (actors/control/sleep) writes a [sleep.Marker], a phase and an idle period, on each of the workload's Services.
// Each node writes a [sleep.Report] on its Node. They exchange nothing else.
//
//  1. Awake. The node periodically takes a sample: it reads idle times from conntrack and the ingress. Report.Active
//     lists the Services that had a connection, open or held, within their idle period.
//  2. Draining. Once no node lists the Services, the leader sets this phase, which gives a Service the
//     resourceVersion V. The proxy actor then makes the kernel hold (queue) the Service's new connections.
//  3. When the kernel holds them for every TCP port and IP family, the node starts another sample. No connection can
//     reach a pod from then on, so this sample finds any that arrived since the previous one.
//  4. The node reports that sample's Active together with Drained = V. Both are in one annotation, so the leader never
//     sees the confirmation without the connections that were found.
//  5. Sleeping. If every reachable node reports Drained >= V and none lists the Services, the leader stops the pods.
//     The node takes no more samples for these Services.
//  6. A held connection makes its Service active immediately. In any phase, the leader then returns to Awake. The
//     node releases the connection when the rules stop holding it (held.go).
//
// Drained is one number for all Services. It therefore stays below the version of any draining Service whose
// connections the kernel does not hold yet, and decreases only when no Service has a marker any more.
//
// Failures keep workloads awake. After a failed sample, nothing becomes idle or drained. A node that cannot open the
// queue sets Report.Error, and then no workload sleeps. A restarted actor resumes from the Node's report, and treats
// the Services in Active as just used. Only an unreachable node's report is ignored.

const (
	// maxSampleInterval is how long conntrack remembers a connection that was reset.
	maxSampleInterval = 10 * time.Second
	// pauseFactor bounds the cost of short idle periods: periodic samples pause for this multiple of
	// the last sample's duration. The sample that confirms a drain does not wait.
	pauseFactor = 20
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

// reportState is the content of the Node's annotation.
type reportState struct {
	drainedVersion uint64 // drains are confirmed up to this resourceVersion
	problem        string // why the node cannot hold connections
	text           string // of the annotation
	stale          bool   // text must be rebuilt
}

// sample is one measurement of idle times. startSample sets the first two fields.
type sample struct {
	started        time.Time
	drainedVersion uint64                           // what the report may confirm afterwards
	flows          map[netip.AddrPort]time.Duration // idle times from conntrack, by destination
	backends       map[string]time.Duration         // of the ingress, by namespace/service:port
}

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
func (s *state) resume(node *corev1.Node, now time.Time) {
	if node == nil {
		return
	}
	previous := sleep.ReportOf(node)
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

// startSample returns a sample to take if one is due, or if a draining Service waits for this node. Otherwise it returns nil.
func (s *state) startSample(now time.Time) *sample {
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
	return &sample{started: now, drainedVersion: drained}
}

// sampled updates the active Services. After an error, nothing becomes idle or drained.
func (s *state) sampled(m sample, err error, now time.Time) {
	a := &s.activity
	a.pauseEnd = now.Add(min(pauseFactor*now.Sub(m.started), maxSampleInterval))
	a.sampling = false
	a.failing = err != nil
	if !a.failing {
		s.applySample(m, now)
	}
	for _, services := range []map[api.Key]*service{s.running, a.active} {
		for _, v := range services {
			a.sampleBy(now.Add(sampleInterval(v)))
		}
	}
}

// applySample updates when each Service was last used. A held connection counts as use.
func (s *state) applySample(m sample, now time.Time) {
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

// reportText returns the value of the Node's annotation.
func (s *state) reportText() string {
	r := &s.report
	if r.stale {
		report := sleep.Report{Drained: r.drainedVersion, Error: r.problem}
		for _, v := range s.activity.active {
			report.Active = append(report.Active, v.id)
		}
		slices.Sort(report.Active)
		r.text = report.String()
		r.stale = false
	}
	return r.text
}
