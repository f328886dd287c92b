package journal

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/messages"
)

// An Entry is one transaction of the journal, the cluster's datastore. It batches the changes of several commands
// (write requests). A change's author is a user, or an actor such as control/scheduler. set(pod("a"), "1") stores the
// value "1" as pod a (state_test.go), and Epoch{1, 1} identifies a new cluster's first leader.

// Older agents recorded only the last command's author for a whole entry. With several commands, the author of a
// change is therefore unknown.
func TestTheAuthorOfAnOlderAgentsEntry(t *testing.T) {
	entry := func(actor string, commands int) []byte {
		m := &messages.JournalEntry{Incarnation: 1, Term: 1, Actor: actor, Changes: []*messages.JournalChange{{Key: toKey(pod("a")), Value: []byte("1")}}}
		for range commands {
			m.Commands = append(m.Commands, &messages.JournalCommand{Id: "c"})
		}
		data, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		return append([]byte{entryVersion}, data...)
	}
	for name, c := range map[string]struct {
		data []byte
		want command.Author
	}{
		"a user":       {entry("system:admin", 1), command.Author{User: "system:admin"}},
		"an actor":     {entry("control/scheduler", 1), command.Author{Actor: "control/scheduler"}},
		"two commands": {entry("system:admin", 2), command.Author{}},
		"no author":    {entry("", 1), command.Author{}},
	} {
		e, err := DecodeEntry(c.data)
		if err != nil {
			t.Fatal(err)
		}
		var got command.Author
		if a := e.Changes[0].Author; a != nil {
			got = *a
		}
		if got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestAChangeHasItsAuthorAndTime(t *testing.T) {
	now := time.Unix(1000, 5).UnixNano()
	e := Entry{Epoch: Epoch{1, 1}, Time: now, Changes: []Change{set(pod("a"), "1"), set(pod("b"), "1")}}
	e.Changes[0].Author = &command.Author{User: "u"}
	s, err := NewState(decode).Apply(1, e)
	if err != nil {
		t.Fatal(err)
	}
	changes, err := s.Since(0)
	if err != nil || len(changes) != 2 {
		t.Fatalf("unexpected changes: %v, %v", changes, err)
	}
	if a, known := changes[0].Author(); !known || a.User != "u" || changes[0].Time != now {
		t.Errorf("the first change has the author %+v (known: %t) and the time %d, want user u and %d", a, known, changes[0].Time, now)
	}
	if a, known := changes[1].Author(); known {
		t.Errorf("the second change has the author %+v, want none", a)
	}
}
