// Package backupmaintenance has nodes free the space of expired backups. Each Kopia repository to which the cluster
// has backed up gets its turn once a day, one at a time. That is independent of the backups, so it also happens when
// they fail for lack of space.
package backupmaintenance

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/maintenance"
	"github.com/troupe-sh/troupe/internal/repolock"
	"github.com/troupe-sh/troupe/internal/shorten"
	"github.com/troupe-sh/troupe/internal/wallclock"
	"github.com/troupe-sh/troupe/messages"
)

const (
	interval      = 24 * time.Hour
	retryInterval = time.Hour
	maxBackoff    = 6 * time.Hour
	maxCauseRunes = 500

	// firstStateDelay lets a new location get its first state backup, or its size would be recorded as nothing for a day.
	firstStateDelay = time.Minute
)

// Config holds the actor's dependencies.
type Config struct {
	// Maintain calls a node.
	Maintain func(ctx context.Context, node string, m *messages.MaintainRepository) (*messages.RepositoryMaintained, error)
	Locks    *repolock.Locks
	// ClusterID is the ID in the cluster's CA. A cluster that is restored beside its original has another. It is
	// empty on a single node without a CA.
	ClusterID string
}

// New returns the Decider for the leader, whose name is node. It must be woken by Secrets and PersistentVolumes.
func New(hub *journal.Hub, node string, c Config) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &maintainer{hub: hub, node: node, config: c} }
}

type maintainer struct {
	hub     *journal.Hub
	node    string
	config  Config
	current *attempt // until its result is stored
}

// attempt is one turn of a repository.
type attempt struct {
	repository maintenance.Repository
	task       *reconcile.Task // nil once it has ended
	response   *messages.RepositoryMaintained
	err        error
}

// Decide implements [reconcile.Decider].
func (m *maintainer) Decide(now time.Time) reconcile.Decision {
	all := findTargets(m.hub)
	if a := m.current; a != nil {
		i := slices.IndexFunc(all, func(t target) bool { return t.record.Repository == a.repository })
		switch {
		case i < 0: // the repository was removed, or has become read-only
			m.current = nil
		case a.task != nil:
			return reconcile.Decision{Task: a.task}
		default:
			all[i].record = a.applyTo(all[i].record, now)
			return reconcile.Decision{Changes: []command.Change{storeRecords(all[i].holder, all)}}
		}
	}
	if len(all) == 0 {
		return reconcile.Decision{}
	}
	next := slices.MinFunc(all, func(a, b target) int { return a.dueTime(now).Compare(b.dueTime(now)) })
	if wait := next.dueTime(now).Sub(now); wait > 0 {
		return reconcile.Decision{Again: wait}
	}
	m.current = m.start(next)
	return reconcile.Decision{Task: m.current.task}
}

// Answered implements [reconcile.Reviewer].
func (m *maintainer) Answered(_ []command.Change, results []command.Result, err error) {
	if err == nil && results[0].Err == nil {
		m.current = nil
	}
}

// dueTime returns the time of a repository's next attempt.
func (t target) dueTime(now time.Time) time.Time {
	r, added := t.record, t.secret.CreationTimestamp.Time
	switch {
	case r.Result == "" && t.lock == repolock.State && !wallclock.IsFuture(added, now):
		return added.Add(firstStateDelay)
	case wallclock.IsFuture(r.Attempted, now):
		return time.Time{}
	case r.Result == maintenance.Postponed:
		return r.Attempted.Add(retryInterval)
	case r.Result == maintenance.Failed:
		return r.Attempted.Add(min(time.Duration(r.Repeats)*retryInterval, maxBackoff))
	}
	return r.Attempted.Add(interval)
}

func (m *maintainer) start(t target) *attempt {
	a := &attempt{repository: t.record.Repository}
	a.task = &reconcile.Task{
		Name:        fmt.Sprint(a.repository),
		ReportAfter: 2 * runTimeout,
		Do:          func(ctx context.Context) (any, error) { return m.call(ctx, t) },
		Done: func(result any, err error) {
			a.task = nil
			a.response, _ = result.(*messages.RepositoryMaintained)
			a.err = err
		},
	}
	return a
}

// applyTo returns the record that follows from an attempt which has ended.
func (a *attempt) applyTo(old maintenance.Record, now time.Time) maintenance.Record {
	r := old
	r.Attempted = now.UTC().Truncate(time.Second)
	if a.err == nil {
		r.Bytes = a.response.Bytes
	}
	isPostponed := status.Code(a.err) == codes.Unavailable
	switch {
	case isPostponed && old.Result == maintenance.Failed && isProblem(old): // the problem stands
	case isPostponed:
		r.Result, r.Cause = maintenance.Postponed, status.Convert(a.err).Message()
	case a.err != nil:
		r.Result, r.Cause = maintenance.Failed, status.Convert(a.err).Message()
	case a.response.Error != "":
		r.Result, r.Cause = maintenance.Failed, a.response.Error
	case a.response.Skipped != "":
		r.Result, r.Cause = maintenance.Skipped, a.response.Skipped
		if last := a.response.LastRun; last != nil {
			r.Maintained = last.AsTime()
		}
	default:
		r.Result, r.Cause = maintenance.Succeeded, ""
		r.Maintained = r.Attempted
	}
	r.Cause = shorten.Runes(r.Cause, maxCauseRunes)
	if r.Result != old.Result || !r.Maintained.Equal(old.Maintained) {
		r.Repeats = 0
	}
	r.Repeats++
	return r
}

// storeRecords returns the write that gives holder the records of its targets, and drops any others.
func storeRecords(holder api.Object, all []target) command.Change {
	var records []maintenance.Record
	for _, t := range all {
		if t.holder == holder && t.record.Result != "" {
			records = append(records, t.record)
		}
	}
	updated := holder.DeepCopyObject().(api.Object)
	maintenance.SetRecords(updated, records)
	return command.Replace(holder, updated)
}
