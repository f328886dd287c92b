package journal

import (
	"strings"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/messages"
)

// authorTable deduplicates the authors of changes in an encoded entry or snapshot. It numbers them
// from 1, in order of appearance.
// An author is the user or actor that requested a change.
type authorTable struct {
	all        []*messages.Author
	numbers    map[command.Author]uint32
	last       *command.Author // the argument of the previous call of intern
	lastNumber uint32
}

// intern returns the number of a, adding it to the table if it is new. 0 stands for an unknown author.
func (t *authorTable) intern(a *command.Author) uint32 {
	switch {
	case a == nil:
		return 0
	case a == t.last: // one command's changes share it
		return t.lastNumber
	}
	n := t.numbers[*a]
	if n == 0 {
		if t.numbers == nil {
			t.numbers = map[command.Author]uint32{}
		}
		t.all = append(t.all, a.Message())
		n = uint32(len(t.all))
		t.numbers[*a] = n
	}
	t.last, t.lastNumber = a, n
	return n
}

// authors is a decoded authorTable.
type authors []*command.Author

func readAuthors(all []*messages.Author) authors {
	read := make(authors, len(all))
	for i, m := range all {
		a := command.AuthorOf(m)
		read[i] = &a
	}
	return read
}

// get returns the author with that number, or nil if unknown.
func (a authors) get(number uint32) *command.Author {
	if number == 0 || int(number) > len(a) {
		return nil
	}
	return a[number-1]
}

// entryAuthors returns an entry's author table. Older agents recorded only the last command's author,
// which is reliable only if the entry has a single command.
// In that case it also sets that author on all of m's changes.
func entryAuthors(m *messages.JournalEntry) authors {
	if m.GetActor() == "" || len(m.GetAuthors()) > 0 || len(m.GetCommands()) != 1 {
		return readAuthors(m.GetAuthors())
	}
	a := &command.Author{User: m.GetActor()}
	if strings.Contains(m.GetActor(), "/") { // the legacy field held a user name or an actor path
		a = &command.Author{Actor: m.GetActor()}
	}
	for _, c := range m.GetChanges() {
		c.Author = 1 // the table's only entry
	}
	return authors{a}
}
