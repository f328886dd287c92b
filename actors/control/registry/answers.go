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

// remembered is what the journal keeps of a command's answer.
type remembered struct {
	Version uint64         `json:"v,omitempty"`
	Key     api.Key        `json:"k"`
	Error   *metav1.Status `json:"e,omitempty"`
}

// carryOut stages the changes of one commit and returns its answer.
func (b *batch) carryOut(c *command.Commit) *command.Committed {
	if result, ok := b.hub.Command(c.ID); ok && c.ID != "" {
		answer := b.again(c, result)
		b.certain[c.ID] = answer
		return answer
	}
	answer := &command.Committed{ID: c.ID, Results: make([]command.Result, len(c.Changes))}
	notes := make([]remembered, len(c.Changes))
	before := len(b.entry.Changes)
	b.entry.Changes = slices.Grow(b.entry.Changes, len(c.Changes))
	author := c.Author.Within()
	author.Node = cmp.Or(author.Node, b.config.Node)
	if because := tracing.FromBinary(author.Trace); because.Traced() {
		own := because.Next()
		author.Trace = own.Binary()
		b.traced[c] = own
	}
	b.author = &author
	unfit := 0
	for i, change := range c.Changes {
		key, object, err := b.stage(change)
		answer.Results[i] = command.Result{Object: object, Err: err}
		notes[i].Key = key
		if apierrors.ReasonForError(err) == noRoomReason {
			unfit++
		}
		if err != nil {
			notes[i].Error = status(err)
		} else if object != nil {
			notes[i].Version = api.VersionOf(object)
		}
	}
	if len(b.entry.Changes) > before && c.ID != "" {
		note, err := json.Marshal(notes)
		if err != nil {
			panic(fmt.Errorf("record the result of command %s: %w", c.ID, err))
		}
		b.entry.Commands = append(b.entry.Commands, journal.Command{ID: c.ID, Result: note})
		b.size += len(c.ID) + len(note)
	}
	if unfit > 0 && unfit == len(c.Changes) {
		return &command.Committed{ID: c.ID, Err: insufficientStorage()}
	}
	return answer
}

// again answers a command that was carried out before.
func (b *batch) again(c *command.Commit, result []byte) *command.Committed {
	var notes []remembered
	if err := json.Unmarshal(result, &notes); err != nil {
		panic(fmt.Errorf("decode the recorded result of command %s: %w", c.ID, err))
	}
	answer := &command.Committed{ID: c.ID, Results: make([]command.Result, len(notes))}
	for i, n := range notes {
		if n.Error != nil {
			answer.Results[i].Err = &apierrors.StatusError{ErrStatus: *n.Error}
			continue
		}
		object, err := b.at(n.Key, n.Version)
		answer.Results[i] = command.Result{Object: object, Err: err}
	}
	return answer
}

// at finds the object as change number version left it, or as it now stands
// when the history no longer reaches back that far.
func (b *batch) at(key api.Key, version uint64) (api.Object, error) {
	hub := b.hub
	if record, ok := hub.Get(key); ok && record.Seq == version {
		return record.Object()
	}
	if version > 0 {
		cursor := hub.Subscribe(version-1, func() {}, key.Resource)
		defer cursor.Close()
		if changes, _, err := cursor.Next(1); err == nil && len(changes) == 1 && changes[0].Seq == version {
			if changes[0].New != nil {
				return changes[0].New.Object()
			}
			return changes[0].Old.Object()
		}
	}
	if record, ok := hub.Get(key); ok {
		return record.Object()
	}
	return nil, gone(key)
}

func status(err error) *metav1.Status {
	if s := apierrors.APIStatus(nil); errors.As(err, &s) {
		out := s.Status()
		return &out
	}
	return &apierrors.NewInternalError(err).ErrStatus
}
