package registry

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// storedResult is the result of one change, stored in the journal so that a retried commit gets the same reply.
type storedResult struct {
	Version uint64         `json:"v,omitempty"`
	Key     api.Key        `json:"k"`
	Error   *metav1.Status `json:"e,omitempty"`
}

// stageCommit stages each change of c independently, and returns the reply to send once the batch is durable.
func (b *batch) stageCommit(c *command.Commit) *command.Committed {
	if result, ok := b.hub.Command(c.ID); ok && c.ID != "" {
		// This is a retry of a commit that is already durable. b.replayed lets it get its reply even if this batch fails.
		reply := b.replay(c, result)
		b.replayed[c.ID] = reply
		return reply
	}
	reply := &command.Committed{ID: c.ID, Results: make([]command.Result, len(c.Changes))}
	stored := make([]storedResult, len(c.Changes))
	before := len(b.entry.Changes)
	b.entry.Changes = slices.Grow(b.entry.Changes, len(c.Changes))
	author := c.Author.Within() // truncated and sanitized for storage
	author.Node = cmp.Or(author.Node, b.config.Node)
	if parent := tracing.FromBinary(author.Trace); parent.Traced() {
		commitSpan := parent.Next()
		author.Trace = commitSpan.Binary()
		b.spans[c] = commitSpan
	}
	b.author = &author
	diskFullErrors := 0
	for i, change := range c.Changes {
		key, object, err := b.stage(change)
		reply.Results[i] = command.Result{Object: object, Err: err}
		stored[i].Key = key
		if apierrors.ReasonForError(err) == diskFullReason {
			diskFullErrors++
		}
		if err != nil {
			stored[i].Error = statusOf(err)
		} else if object != nil {
			stored[i].Version = api.VersionOf(object)
		}
	}
	if len(b.entry.Changes) > before && c.ID != "" {
		encoded, err := json.Marshal(stored)
		if err != nil {
			panic(fmt.Errorf("record the result of command %s: %w", c.ID, err))
		}
		b.entry.Commands = append(b.entry.Commands, journal.Command{ID: c.ID, Result: encoded})
		b.size += len(c.ID) + len(encoded)
	}
	if diskFullErrors > 0 && diskFullErrors == len(c.Changes) {
		return &command.Committed{ID: c.ID, Err: insufficientStorage()}
	}
	return reply
}

// replay rebuilds the reply to a commit that was already applied.
func (b *batch) replay(c *command.Commit, result []byte) *command.Committed {
	var stored []storedResult
	if err := json.Unmarshal(result, &stored); err != nil {
		panic(fmt.Errorf("decode the recorded result of command %s: %w", c.ID, err))
	}
	reply := &command.Committed{ID: c.ID, Results: make([]command.Result, len(stored))}
	for i, n := range stored {
		if n.Error != nil {
			reply.Results[i].Err = &apierrors.StatusError{ErrStatus: *n.Error}
			continue
		}
		object, err := b.objectAt(n.Key, n.Version)
		reply.Results[i] = command.Result{Object: object, Err: err}
	}
	return reply
}

// objectAt returns the object at the given resourceVersion, or the current object if that version is no
// longer in the history.
func (b *batch) objectAt(key api.Key, version uint64) (api.Object, error) {
	hub := b.hub
	if record, ok := hub.Get(key); ok && record.Seq == version {
		return record.Object()
	}
	if version > 0 {
		// Read the one change with that sequence number from the history. No notification is needed.
		cursor := hub.Subscribe(version-1, func() {}, key.Resource)
		defer cursor.Close()
		if changes, _, err := cursor.Next(1); err == nil && len(changes) == 1 && changes[0].Seq == version {
			if changes[0].New != nil {
				return changes[0].New.Object()
			}
			return changes[0].Old.Object() // the change was a deletion
		}
	}
	if record, ok := hub.Get(key); ok {
		return record.Object()
	}
	return nil, notFound(key)
}

func statusOf(err error) *metav1.Status {
	var s apierrors.APIStatus
	if errors.As(err, &s) {
		out := s.Status()
		return &out
	}
	return &apierrors.NewInternalError(err).ErrStatus
}
