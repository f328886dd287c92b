package reasons

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// This file implements the leader's recurring check of the whole cluster, which feeds notifications and metrics.
// An earlier problem stays "undecided" until a check has enough evidence to call it resolved.

const (
	checkTimeout = 30 * time.Second

	// The objects that one check examines: those that seem to have a problem, and other Services.
	suspectsPerCheck = 1000
	servicesPerCheck = 25
)

// checks is what one check of the whole cluster passes on to the next.
type checks struct {
	mu             sync.Mutex
	examined       map[api.Key]examination
	scannedVersion uint64 // the version of the cluster state at the last check

	last atomic.Pointer[datedReport]
}

type datedReport struct {
	problem.Report
	at time.Time
}

// passiveResources can get a problem only by a write to the object, an Event or an observation. A check does not
// decode their unchanged objects again, which can be large.
var passiveResources = []string{
	api.Secrets, api.Definitions, api.ConfigMaps, "controllerrevisions.apps", "endpoints", "endpointslices.discovery.k8s.io", "leases.coordination.k8s.io", "serviceaccounts",
}

// examination is the latest result for one object.
type examination struct {
	at        time.Time
	endpoints uint64           // of a Service: the version of its Endpoints
	reason    *messages.Reason // nil unless the object has a problem
	proxies   []string         // the nodes that saw its requests fail, and have not reported a recovery
}

// Problems checks the whole cluster, with an administrator's view but without containers' output.
// known are the objects of earlier problems, which are examined even if they seem healthy.
func (s *Server) Problems(ctx context.Context, known []api.Key) (_ problem.Report, err error) {
	s.checks.mu.Lock()
	defer s.checks.mu.Unlock()
	defer func() { // a metrics scrape runs the check in a goroutine that nothing else recovers
		if p := recover(); p != nil {
			err = fmt.Errorf("internal error while checking the cluster: %v", p)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	q := s.newInquiry(ctx, view.Background, rights.Unrestricted())
	defer q.close()
	q.withDetails = true
	budget := &scanBudget{}

	toExamine, examined := s.checks.plan(q, budget, known)
	if ctx.Err() != nil {
		return problem.Report{}, fmt.Errorf("the objects could not be examined in time: %w", ctx.Err())
	}
	reasons := q.explainAll(toExamine)
	if s.deps.Leader() == "" {
		return problem.Report{}, errors.New("there is no leader")
	}
	// decided holds the objects whose earlier problems are over unless this report repeats them. An object that
	// still needs attention is normally undecided, because its problem may now be attributed to another object.
	decided := map[api.Key]bool{}
	for i, key := range toExamine {
		r := reasons[i]
		e := examination{at: q.view.Now, endpoints: q.endpointsVersion(key), proxies: examined[key].proxies}
		switch {
		case r.Code == catalog.StatusUnknown:
			continue
		case ctx.Err() != nil && !rule.IsProblem(r): // it has had its turn, but the result may be partial
			e.reason = examined[key].reason
		case rule.IsProblem(r) && judge.HasOnlyMutedProblems(q.view, r):
			e.reason, e.proxies = r, failingProxies(r)
			decided[key] = q.fullyObserved(key) && !judge.IsRecovering(q.view, key)
		case rule.IsProblem(r):
			e.reason, e.proxies = r, failingProxies(r)
			decided[key] = key.Resource == "nodes" && !judge.IsDown(q.view, key) // a node's outage is a separate problem, which ends when the node is Ready
		case q.fullyObserved(key) && q.view.CountUnobserved(e.proxies) == 0:
			e.proxies = nil
			decided[key] = !judge.IsRecovering(q.view, key)
		}
		examined[key] = e
	}
	// A namespace that took too long to check completely is itself reported as a problem.
	failing := budget.overruns()
	for _, e := range examined {
		if e.reason != nil {
			failing = append(failing, e.reason)
		}
	}
	report := problem.Report{Problems: judge.Problems(q.view, failing), Undecided: map[api.Key]bool{}}
	decided[problem.Cluster] = q.fullyObserved(problem.Cluster) // its causes are independent
	for _, key := range known {
		if q.view.Exists(key) && !decided[key] {
			report.Undecided[key] = true
		}
	}
	s.checks.examined, s.checks.scannedVersion = examined, q.view.Snapshot().Seq()
	s.checks.last.Store(&datedReport{report, time.Now()})
	return report, nil
}

// plan returns the objects to examine now, and the earlier results that still matter. Beyond the
// limits, objects take turns, and a Service whose endpoints have changed goes first.
func (c *checks) plan(q *inquiry, budget *scanBudget, known []api.Key) (toExamine []api.Key, examined map[api.Key]examination) {
	knownHealthy := func(r *journal.Record) bool {
		if r.Seq > c.scannedVersion || !slices.Contains(passiveResources, r.Key.Resource) {
			return false
		}
		_, suspected := c.examined[r.Key]
		return !suspected && !q.view.HasRecentWarning(r.Key) && len(q.view.Observed(r.Key)) == 0
	}
	suspects, otherServices := q.suspects(slices.DeleteFunc(q.listable(""), knownHealthy), budget)
	suspects = append(suspects, problem.Cluster)
	for key, e := range c.examined {
		if e.reason != nil || len(e.proxies) > 0 {
			suspects = append(suspects, key)
		}
	}
	examined = map[api.Key]examination{}
	// take schedules up to limit of keys, and carries over the earlier results of all of them.
	take := func(keys []api.Key, limit int) {
		type turn struct {
			key  api.Key
			rank int       // 0 goes before 1
			at   time.Time // when it was last examined
		}
		var turns []turn
		for _, key := range keys {
			if _, taken := examined[key]; taken || !q.view.Exists(key) {
				continue
			}
			e := c.examined[key]
			examined[key] = e
			t := turn{key: key, rank: 1, at: e.at}
			if key.Namespace == "" || e.endpoints != q.endpointsVersion(key) {
				t.rank = 0
			}
			turns = append(turns, t)
		}
		slices.SortStableFunc(turns, func(a, b turn) int { return cmp.Or(cmp.Compare(a.rank, b.rank), a.at.Compare(b.at)) })
		queue := make([]api.Key, len(turns))
		for i, t := range turns {
			queue[i] = t.key
		}
		toExamine = append(toExamine, fairShare(queue, limit)...)
	}
	take(slices.Concat(known, suspects), suspectsPerCheck)
	take(otherServices, servicesPerCheck)
	return toExamine, examined
}

// failingProxies returns the nodes that measured the failed requests in r.
func failingProxies(r *messages.Reason) (nodes []string) {
	if r.GetDetails().GetRequests() != nil {
		nodes = append(nodes, r.Node)
	}
	for _, c := range r.Causes {
		nodes = append(nodes, failingProxies(c)...)
	}
	return nodes
}

// endpointsVersion is 0 unless key is a Service with Endpoints.
func (q *inquiry) endpointsVersion(key api.Key) uint64 {
	if key.Resource == "services" {
		if record, ok := q.view.Snapshot().Get(api.Key{Resource: "endpoints", Namespace: key.Namespace, Name: key.Name}); ok {
			return record.Seq
		}
	}
	return 0
}

func (q *inquiry) fullyObserved(key api.Key) bool {
	return q.view.CountUnobserved(q.view.ObservingNodes(key)) == 0
}
