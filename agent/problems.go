package agent

import (
	"context"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/reasons"
)

// An observer measures one component of this node, and reports its failures to "troupe why".

// SetObserver adds or replaces an observer of a core component. A feature uses [Feature.Observer].
func (a *Agent) SetObserver(name string, o reasons.Observer) { a.observers.Store(name, o) }

func (a *Agent) allObservers() (all []reasons.Observer) {
	for _, o := range a.observers.Range {
		all = append(all, o.(reasons.Observer))
	}
	for _, f := range a.Features {
		if f.Observer != nil {
			all = append(all, f.Observer)
		}
	}
	return all
}

// Problems calls [reasons.Server.Problems]. It waits until the API server exists.
func (a *Agent) Problems(ctx context.Context, known []api.Key) (problem.Report, error) {
	select {
	case <-a.apiReady:
		return a.api.reasons.Problems(ctx, known)
	case <-ctx.Done():
		return problem.Report{}, ctx.Err()
	}
}
