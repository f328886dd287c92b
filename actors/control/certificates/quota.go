package certificates

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/command"
)

// maxPerNamespace bounds the certificates of a namespace, each of which costs an actor and two Secrets.
const maxPerNamespace = 500

// quota is the supervisor's account of maxPerNamespace. A refused certificate has neither an
// actor nor a record.
type quota struct {
	used      map[string]int                 // certificate actors by namespace
	refused   map[string]map[api.Key]api.Key // by namespace: from the TLS Secret to its consumer (an Ingress or Gateway)
	reporters map[api.Key]*reporter          // by consumer
	started   int                            // reporters, for unique names
}

// reporter is the child that records the Event for all refused certificates of a consumer.
type reporter struct {
	pid          *actor.PID
	refusedCount int
}

func newQuota() quota {
	return quota{used: map[string]int{}, refused: map[string]map[api.Key]api.Key{}, reporters: map[api.Key]*reporter{}}
}

func (q *quota) full(namespace string) bool { return q.used[namespace] >= maxPerNamespace }

func quotaProblem(namespace string) certificate.Problem {
	return certificate.Problemf(certificate.NamespaceLimit,
		"namespace %s has reached its limit of %d automatic certificates: list several hosts under one secretName, or use another namespace", namespace, maxPerNamespace)
}

// refuse records that a TLS Secret waits for capacity in its namespace.
func (s *supervisor) refuse(ctx actor.Context, key api.Key) {
	q := &s.quota
	c := s.requestFor(key).oldest
	if c == nil || q.refused[key.Namespace][key] == c.key {
		return
	}
	s.forgetRefusal(ctx, key)
	owner := c.key
	if q.refused[key.Namespace] == nil {
		q.refused[key.Namespace] = map[api.Key]api.Key{}
	}
	q.refused[key.Namespace][key] = owner
	if q.reporters[owner] == nil {
		q.started++
		v := s.view
		subject := certificate.Record{Namespace: key.Namespace, Secret: key.Name}
		subject.Ingress, subject.Gateway = c.names()
		decider := func(mailbox.Work) reconcile.Decider { return &quotaEvent{view: v, subject: subject} }
		q.reporters[owner] = &reporter{pid: spawn(ctx, fmt.Sprint("limit-", q.started), "reports that an Ingress or Gateway exceeds its namespace's limit", reconcile.New(s.deps, decider))}
	}
	q.reporters[owner].refusedCount++
}

func (s *supervisor) forgetRefusal(ctx actor.Context, key api.Key) {
	q := &s.quota
	owner, ok := q.refused[key.Namespace][key]
	if !ok {
		return
	}
	delete(q.refused[key.Namespace], key)
	if len(q.refused[key.Namespace]) == 0 {
		delete(q.refused, key.Namespace)
	}
	r := q.reporters[owner]
	r.refusedCount--
	if r.refusedCount == 0 {
		ctx.Stop(r.pid)
		delete(q.reporters, owner)
	}
}

// releaseQuota gives the capacity of a stopped child to a refused certificate.
func (s *supervisor) releaseQuota(ctx actor.Context, key api.Key) {
	q, namespace := &s.quota, key.Namespace
	q.used[namespace]--
	if q.used[namespace] == 0 {
		delete(q.used, namespace)
	}
	s.sync(ctx, key) // it may be needed again
	waiting := slices.Collect(maps.Keys(q.refused[namespace]))
	if len(waiting) > 0 {
		s.sync(ctx, slices.MinFunc(waiting, api.Key.Compare))
	}
	// If capacity is still free, the first waiting certificate was no longer requested. Try them all.
	if !q.full(namespace) {
		s.syncEach(ctx, waiting)
	}
}

// quotaEvent decides to record one Event.
type quotaEvent struct {
	view
	subject  certificate.Record
	recorded bool
}

// Decide implements [reconcile.Decider].
func (e *quotaEvent) Decide(now time.Time) (d reconcile.Decision) {
	if !e.recorded {
		d.Changes = e.warningEvent(&e.subject, quotaProblem(e.subject.Namespace), now)
	}
	return d
}

// Answered implements [reconcile.Reviewer].
func (e *quotaEvent) Answered(_ []command.Change, _ []command.Result, err error) {
	e.recorded = err == nil
}
