package server

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// This file diagnoses broken routes for the agent. A finding is one problem of one route. The evidence is test
// connections to suspect endpoints, and the samples of recent requests that outcomes.go records.

const (
	// probeTimeout allows for one lost SYN. With protocolProbeTimeout, it stays below the agent's timeout.
	probeTimeout         = 1200 * time.Millisecond
	protocolProbeTimeout = 300 * time.Millisecond
	maxProbes            = 256
)

// Findings returns the rules that do not work.
func (s *Server) Findings(ctx context.Context) (all []outcome.Finding) {
	routes := s.snapshot.Load()
	down := routes.probeSuspectEndpoints(ctx)
	ctx, cancel := context.WithTimeout(ctx, protocolProbeTimeout)
	defer cancel()
	for _, h := range routes.hosts {
		all = append(all, h.diagnoseUnrouted()...)
		all = append(all, routes.diagnoseHandshakes(h)...)
		for _, r := range h.rules {
			f := routes.diagnoseEndpoints(r, down)
			if f != nil {
				r.history.Forget(outcome.Abandoned) // those clients waited for a connection
			} else {
				f = routes.diagnoseRequests(ctx, r, h.named)
			}
			if f != nil {
				all = append(all, *f)
			}
		}
	}
	return all
}

// isTemporary reports whether e is a terminating pod, or the address at which a connection starts a workload
// that is scaled to zero.
func (e *endpoint) isTemporary() bool { return e.spec.Terminating || e.spec.MinConnect > 0 }

// probeSuspectEndpoints connects to the endpoints that have needsProbe set, and returns those that fail.
func (s *snapshot) probeSuspectEndpoints(ctx context.Context) map[*endpoint]outcome.Kind {
	probed := map[*endpoint]bool{}
	down := map[*endpoint]outcome.Kind{}
	var mu sync.Mutex
	var probes sync.WaitGroup
	for _, b := range s.backends {
		for _, e := range b.endpoints {
			if !e.needsProbe.Load() || e.isTemporary() || probed[e] || len(probed) == maxProbes {
				continue
			}
			probed[e] = true
			probes.Go(func() {
				if kind := e.probe(ctx); kind != outcome.Success {
					mu.Lock()
					defer mu.Unlock()
					down[e] = kind
				}
			})
		}
	}
	probes.Wait()
	return down
}

func (e *endpoint) probe(ctx context.Context) outcome.Kind {
	dialer := e.dialer()
	dialer.Timeout = probeTimeout
	conn, err := dialer.DialContext(ctx, "tcp", e.address)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return outcome.Refused
	case err != nil:
		return outcome.Unreachable
	}
	conn.Close()
	e.needsProbe.Store(false)
	return outcome.Success
}

// diagnoseEndpoints returns a finding for the first backend of r that has an endpoint in down, or nil.
func (s *snapshot) diagnoseEndpoints(r *rule, down map[*endpoint]outcome.Kind) *outcome.Finding {
	for _, ref := range r.Backends {
		b := s.backends[ref.Name]
		if len(down) == 0 || b == nil || ref.Weight == 0 {
			continue
		}
		f := &outcome.Finding{Route: r.Route, Severity: outcome.Warning, Backend: ref.Name, Total: len(b.endpoints)}
		for _, e := range b.endpoints {
			if kind, ok := down[e]; ok {
				f.Kind = kind
				f.Endpoint = e.address
				f.Failed++
			}
		}
		if f.Failed == f.Total {
			f.Severity = outcome.Error
		}
		if f.Failed > 0 {
			return f
		}
	}
	return nil
}

// diagnoseRequests returns a finding if r's recent requests show a problem, or nil. It ignores samples from
// replaced filters and removed endpoints. named is false for the catch-all host.
func (s *snapshot) diagnoseRequests(ctx context.Context, r *rule, named bool) *outcome.Finding {
	f, sample := r.history.Judge(r.Route, named, time.Now(), func(sample outcome.Sample) bool {
		_, e := s.findEndpoint(r, sample.Endpoint)
		answeredByProxy := sample.Endpoint == 0
		return sample.Filters == s.chainSerial(r) && (answeredByProxy || e != nil)
	})
	ref, e := s.findEndpoint(r, sample.Endpoint)
	if f == nil || e == nil {
		return f
	}
	f.Backend, f.Endpoint = ref.Name, e.address
	// If every request is reset or gets a 400, test whether the backend speaks another protocol than the configured
	// one. Declined responses are no evidence, because each concerns only one path and method.
	allFailed := f.Failed == f.Total && f.Kind != outcome.Declined && !f.OnePath
	suggestsWrongProtocol := f.Kind == outcome.Reset || f.Status == http.StatusBadRequest
	if allFailed && !e.isTemporary() && suggestsWrongProtocol {
		if kind := e.detectProtocols(ctx).mismatch(ref.Protocol, f.Kind); kind != outcome.Success {
			f.Kind = kind
			f.Severity = outcome.Error
		}
	}
	return f
}

func (s *snapshot) findEndpoint(r *rule, serial uint64) (table.BackendRef, *endpoint) {
	for _, ref := range r.Backends {
		if b := s.backends[ref.Name]; b != nil {
			if i := slices.IndexFunc(b.endpoints, func(e *endpoint) bool { return e.serial == serial }); i >= 0 {
				return ref, b.endpoints[i]
			}
		}
	}
	return table.BackendRef{}, nil
}
