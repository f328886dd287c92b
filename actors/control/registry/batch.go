package registry

import (
	"fmt"

	"github.com/asynkron/protoactor-go/actor"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
)

const (
	batchChanges = 1000
	batchBytes   = 512 << 10
	objectBytes  = 3 << 20 // one object, as large as a request may be
	entryBytes   = 6 << 20 // all of one entry: indexes and notes come on top, and journal.EntryLimit is final

	commitChanges = 2000      // of one command, whose answer is remembered
	commitNames   = 500 << 10 // bytes of all names in one: they stand in its answer several times, and escaped
)

// tooLong says why a command's answer might not fit into an entry. Other machines
// make theirs up as they like.
func tooLong(c *command.Commit) error {
	names := len(c.ID)
	for _, change := range c.Changes {
		names += len(change.Key.Namespace) + len(change.Key.Name)
	}
	if len(c.Changes) <= commitChanges && names <= commitNames {
		return nil
	}
	return apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("the request has %d changes with %d bytes of names: the limits are %d changes and %d bytes", len(c.Changes), names, commitChanges, commitNames))
}

// batch is what goes to the journal at once, with the answers that it earns.
type batch struct {
	config Config
	hub    *journal.Hub
	work   mailbox.Work

	requests  []request
	answers   []any                               // beside requests
	certain   map[string]any                      // of them, to commands that were carried out before: whatever becomes of this batch
	traced    map[*command.Commit]tracing.Context // the steps that commands are
	ids       map[string]int                      // where the answer to a command is
	entry     journal.Entry
	author    *command.Author // of the command that is being carried out
	size      int
	tight     bool               // only what is vital is staged
	staged    map[api.Key]staged // what earlier changes of this batch do
	addresses addresses
}

// prepare takes requests off the queue until the batch is full.
func (r *Registry) prepare() *batch {
	hub := r.config.Journal.Hub()
	b := &batch{
		config: r.config, hub: hub, work: r.work,
		ids: map[string]int{}, certain: map[string]any{}, traced: map[*command.Commit]tracing.Context{},
		staged: map[api.Key]staged{}, addresses: addresses{claimed: map[string]api.Key{}, exhausted: &r.exhausted},
		entry: journal.Entry{Epoch: r.config.Epoch, Base: hub.Seq(), Time: r.work.Now().UnixNano()},
	}
	for len(r.waiting) > 0 {
		q := r.waiting[0]
		if q.commit != nil && len(b.requests) > 0 && (len(b.entry.Changes)+len(q.commit.Changes) > batchChanges || b.size > batchBytes) {
			break
		}
		if q.commit != nil && len(b.ids) > 0 && q.tight != b.tight {
			break
		}
		r.waiting = r.waiting[1:]
		b.requests = append(b.requests, q)
		b.tight = b.tight || q.tight
		switch {
		case q.commit == nil:
			b.answers = append(b.answers, &command.Synced{})
		case q.commit.ID != "" && has(b.ids, q.commit.ID):
			b.answers = append(b.answers, b.answers[b.ids[q.commit.ID]])
		default:
			b.ids[q.commit.ID] = len(b.answers)
			b.answers = append(b.answers, b.carryOut(q.commit))
		}
	}
	return b
}

func has(m map[string]int, k string) bool { _, ok := m[k]; return ok }

// fail answers every command that nothing is known to be written, but for what
// was written before.
func (b *batch) fail(ctx actor.Context, err error) {
	for _, q := range b.requests {
		switch {
		case q.commit == nil:
		case b.certain[q.commit.ID] != nil:
			answer(ctx, q, b.certain[q.commit.ID])
		default:
			answer(ctx, q, &command.Committed{ID: q.commit.ID, Err: err})
		}
	}
}

// syncs are those that wait for what was before them to settle, which a batch
// that failed has not done.
func (b *batch) syncs() (syncs []request) {
	for _, q := range b.requests {
		if q.commit == nil {
			syncs = append(syncs, q)
		}
	}
	return syncs
}

// add numbers a change.
func (b *batch) add(c journal.Change) uint64 {
	c.Author = b.author
	b.entry.Changes = append(b.entry.Changes, c)
	b.size += len(c.Value) + len(c.Key.Name) + len(c.Key.Namespace)
	return b.entry.Base + uint64(len(b.entry.Changes))
}
