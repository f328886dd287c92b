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
	maxBatchChanges = 1000
	maxBatchBytes   = 512 << 10
	maxObjectBytes  = 3 << 20 // equal to the API's request size limit
	maxEntryBytes   = 6 << 20 // leaves space for indexes and stored results below journal.EntryLimit

	maxCommitChanges   = 2000      // bounds the results that are stored for one commit
	maxCommitNameBytes = 500 << 10 // the stored results repeat each name several times, escaped
)

// checkCommitSize rejects a commit whose stored results might not fit into a journal entry. Commits from
// other nodes are untrusted.
func checkCommitSize(c *command.Commit) error {
	names := len(c.ID)
	for _, change := range c.Changes {
		names += len(change.Key.Namespace) + len(change.Key.Name)
	}
	if len(c.Changes) <= maxCommitChanges && names <= maxCommitNameBytes {
		return nil
	}
	return apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("the request has %d changes with %d bytes of names: the limits are %d changes and %d bytes", len(c.Changes), names, maxCommitChanges, maxCommitNameBytes))
}

// batch is a group of requests that are written as one entry of the journal (the Raft log), with their replies.
type batch struct {
	config Config
	hub    *journal.Hub // this node's replica of the cluster state
	work   mailbox.Work

	requests    []request
	replies     []any                               // parallel to requests
	replayed    map[string]any                      // replies to already applied commits, by ID; valid even if this batch fails
	spans       map[*command.Commit]tracing.Context // of the traced commits
	ids         map[string]int                      // the index in replies, by commit ID
	entry       journal.Entry
	author      *command.Author    // of the commit being staged
	size        int                // of entry, in approximate bytes
	diskFull    bool               // accept only deletions and what allowedOnFullDisk permits
	staged      map[api.Key]staged // the batch's changes so far, which overlay hub
	allocations serviceAllocations
	network     *networkTotals
}

// buildBatch dequeues and stages requests until the batch is full.
func (r *Registry) buildBatch() *batch {
	hub := r.config.Journal.Hub()
	b := &batch{
		config: r.config, hub: hub, work: r.work, network: &r.network,
		ids: map[string]int{}, replayed: map[string]any{}, spans: map[*command.Commit]tracing.Context{},
		staged: map[api.Key]staged{}, allocations: serviceAllocations{owners: map[string]api.Key{}, exhaustedAt: &r.exhaustedAt},
		entry: journal.Entry{Epoch: r.config.Epoch, Base: hub.Seq(), Time: r.work.Now().UnixNano()},
	}
	r.network.startAt(b.entry.Base)
	for len(r.queue) > 0 {
		req := r.queue[0]
		overflows := req.commit != nil && (len(b.entry.Changes)+len(req.commit.Changes) > maxBatchChanges || b.size > maxBatchBytes)
		if overflows && len(b.requests) > 0 {
			break
		}
		if req.commit != nil && len(b.ids) > 0 && req.diskFull != b.diskFull {
			break // retries after a full disk do not share a batch with other commits
		}
		r.queue = r.queue[1:]
		b.requests = append(b.requests, req)
		b.diskFull = b.diskFull || req.diskFull
		switch {
		case req.commit == nil: // a Sync
			b.replies = append(b.replies, &command.Synced{})
		case req.commit.ID != "" && has(b.ids, req.commit.ID): // a retry of a commit in this batch
			b.replies = append(b.replies, b.replies[b.ids[req.commit.ID]])
		default:
			b.ids[req.commit.ID] = len(b.replies)
			b.replies = append(b.replies, b.stageCommit(req.commit))
		}
	}
	r.network.seq += uint64(len(b.entry.Changes))
	return b
}

func has(m map[string]int, k string) bool { _, ok := m[k]; return ok }

// fail replies to each commit with err, except that an already applied commit gets its original reply.
func (b *batch) fail(ctx actor.Context, err error) {
	for _, req := range b.requests {
		switch {
		case req.commit == nil:
		case b.replayed[req.commit.ID] != nil:
			respond(ctx, req, b.replayed[req.commit.ID])
		default:
			respond(ctx, req, &command.Committed{ID: req.commit.ID, Err: err})
		}
	}
}

// syncs returns the batch's Sync requests. If the batch fails they must be requeued, because the earlier
// writes that they wait for may still be unresolved.
func (b *batch) syncs() (syncs []request) {
	for _, req := range b.requests {
		if req.commit == nil {
			syncs = append(syncs, req)
		}
	}
	return syncs
}

// add appends c to the entry and returns its sequence number, which becomes the resourceVersion.
func (b *batch) add(c journal.Change) uint64 {
	c.Author = b.author
	b.entry.Changes = append(b.entry.Changes, c)
	b.size += len(c.Value) + len(c.Key.Name) + len(c.Key.Namespace)
	return b.entry.Base + uint64(len(b.entry.Changes))
}
