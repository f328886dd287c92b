package journal

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// This file converts the journal's entries to and from the protobuf form that is stored in the Raft log.

// entryVersion is the first byte of an encoded entry; what follows is a
// messages.JournalEntry.
const entryVersion = 1

// EntryLimit is the maximum size of an encoded entry.
const EntryLimit = 16 << 20

// EncodeEntry serializes e for the log.
func EncodeEntry(e Entry) ([]byte, error) {
	m := &messages.JournalEntry{
		Incarnation: e.Epoch.Incarnation,
		Term:        e.Epoch.Term,
		Base:        e.Base,
		Time:        toTimestamp(e.Time),
		Changes:     make([]*messages.JournalChange, len(e.Changes)),
		Commands:    make([]*messages.JournalCommand, len(e.Commands)),
	}
	authors := authorTable{}
	for i, c := range e.Changes {
		m.Changes[i] = &messages.JournalChange{Key: toKey(c.Key), Value: c.Value, Index: c.Index, Author: authors.intern(c.Author)}
	}
	m.Authors = authors.all
	for i, c := range e.Commands {
		m.Commands[i] = &messages.JournalCommand{Id: c.ID, Result: c.Result}
	}
	if r := e.Restore; r != nil {
		m.Restore = toRestore(r)
	}
	data, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend([]byte{entryVersion}, m)
	if err != nil {
		return nil, fmt.Errorf("encode entry: %w", err)
	}
	if len(data) > EntryLimit {
		return nil, fmt.Errorf("encode entry: %d bytes exceed the limit of %d per write", len(data), EntryLimit)
	}
	return data, nil
}

// DecodeEntry is the inverse of EncodeEntry. The entry shares no memory with data.
func DecodeEntry(data []byte) (Entry, error) {
	if len(data) == 0 {
		return Entry{}, errors.New("decode entry: empty")
	}
	if data[0] != entryVersion {
		return Entry{}, fmt.Errorf("decode entry: version %d, but this agent supports %d: upgrade the agent", data[0], entryVersion)
	}
	var m messages.JournalEntry
	if err := proto.Unmarshal(data[1:], &m); err != nil {
		return Entry{}, fmt.Errorf("decode entry: %w", err)
	}
	e := Entry{
		Epoch:    Epoch{Incarnation: m.GetIncarnation(), Term: m.GetTerm()},
		Base:     m.GetBase(),
		Time:     fromTimestamp(m.GetTime()),
		Changes:  make([]Change, len(m.GetChanges())),
		Commands: make([]Command, len(m.GetCommands())),
	}
	authors := entryAuthors(&m)
	for i, c := range m.GetChanges() {
		e.Changes[i] = Change{Key: fromKey(c.GetKey()), Value: c.GetValue(), Index: c.GetIndex(), Author: authors.get(c.GetAuthor())}
	}
	for i, c := range m.GetCommands() {
		e.Commands[i] = Command{ID: c.GetId(), Result: c.GetResult()}
	}
	e.Restore = fromRestore(m.GetRestore())
	return e, nil
}

func toRestore(r *Restore) *messages.JournalRestore {
	return &messages.JournalRestore{Id: r.ID, Part: uint32(r.Part), Last: r.Last, Data: r.Data}
}

func fromRestore(m *messages.JournalRestore) *Restore {
	if m == nil {
		return nil
	}
	return &Restore{ID: m.GetId(), Part: int(m.GetPart()), Last: m.GetLast(), Data: m.GetData()}
}

func toKey(k api.Key) *messages.ObjectKey {
	return &messages.ObjectKey{Resource: k.Resource, Namespace: k.Namespace, Name: k.Name}
}

func fromKey(k *messages.ObjectKey) api.Key {
	return api.Key{Resource: k.GetResource(), Namespace: k.GetNamespace(), Name: k.GetName()}
}

func toTimestamp(nanos int64) *timestamppb.Timestamp { return timestamppb.New(time.Unix(0, nanos)) }

func fromTimestamp(t *timestamppb.Timestamp) int64 { return t.AsTime().UnixNano() }
