package tree

import (
	"encoding/binary"
	"io"
	"iter"

	"github.com/troupe-sh/troupe/runtime/disk/spill"
)

// List is a sequence of entries in a [spill.Space]. Each is encoded as its difference from the previous one, so in the
// order of [Tree.Scan] a name takes about as much space as it takes of its directory.
type List struct {
	encoded     *spill.Log
	length      int
	codec       codec
	lastPath    string
	lastNumbers numbers
	buffer      []byte
}

// NewList returns an empty List, which is valid until space is closed.
func NewList(space *spill.Space) *List {
	return &List{encoded: space.NewLog(), codec: codec{table: space.NewTable()}}
}

// Len returns the number of entries.
func (l *List) Len() int { return l.length }

// Append adds e at the end.
func (l *List) Append(e Entry) {
	common := commonPrefix(l.lastPath, e.Path)
	b := binary.AppendVarint(l.buffer[:0], int64(common))
	b = binary.AppendVarint(b, int64(len(e.Path)-common))
	current := l.codec.encode(e)
	for i, n := range current {
		b = binary.AppendVarint(b, n-l.lastNumbers[i]) // the addition in All undoes an overflow
	}
	l.buffer = append(b, e.Path[common:]...)
	l.encoded.Append(l.buffer)
	l.lastPath, l.lastNumbers = e.Path, current
	l.length++
}

// Seal frees the memory that only Append needs.
func (l *List) Seal() {
	l.codec.table.Seal()
	l.codec = codec{table: l.codec.table}
}

// All yields the entries. It ends early after a read error, which [spill.Space.Err] reports.
func (l *List) All() iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		in, codec := l.encoded.Reader(0, l.encoded.Len()), codec{table: l.codec.table}
		var err error
		next := func() (n int64) {
			if err == nil {
				n, err = binary.ReadVarint(in)
			}
			return n
		}
		var path []byte
		var current numbers
		for range l.length {
			common, added := next(), next()
			for i := range current {
				current[i] += next()
			}
			if err != nil {
				return
			}
			path = append(path[:common], make([]byte, added)...)
			if _, err := io.ReadFull(in, path[common:]); err != nil || !yield(codec.decode(string(path), current)) {
				return
			}
		}
	}
}

// numbers holds all fields of an entry but its path. The long fields, which the names of one inode have in common,
// are references into a table.
type numbers [11]int64

// codec converts between entries and numbers.
type codec struct {
	table                 *spill.Table
	sameAs, target, attrs recentText
}

func (c *codec) encode(e Entry) numbers {
	return numbers{
		int64(e.Mode), int64(e.UID), int64(e.GID), e.Size, e.Modified, int64(e.Device), int64(e.Stamp.Inode), e.Stamp.Changed,
		c.sameAs.intern(c.table, e.SameAs), c.target.intern(c.table, e.Target), c.attrs.intern(c.table, encodeAttrs(e.Attrs)),
	}
}

func (c *codec) decode(path string, n numbers) Entry {
	return Entry{
		Path: path, Mode: uint32(n[0]), UID: uint32(n[1]), GID: uint32(n[2]), Size: n[3], Modified: n[4], Device: uint64(n[5]), Stamp: Stamp{uint64(n[6]), n[7]},
		SameAs: c.sameAs.load(c.table, n[8]), Target: c.target.load(c.table, n[9]), Attrs: decodeAttrs(c.attrs.load(c.table, n[10])),
	}
}

// recentText saves a lookup if a field repeats, as an inherited ACL does.
type recentText struct {
	text string
	ref  spill.Ref
}

func (r *recentText) intern(table *spill.Table, text string) int64 {
	if text != r.text {
		*r = recentText{text, table.Intern(text)}
	}
	return int64(r.ref)
}

func (r *recentText) load(table *spill.Table, n int64) string {
	if ref := spill.Ref(n); ref != r.ref {
		*r = recentText{table.Text(ref), ref}
	}
	return r.text
}

// Precedes reports whether [Tree.Scan] lists path a before path b.
func Precedes(a, b string) bool {
	switch n := commonPrefix(a, b); {
	case a == "." || b == ".":
		return b != "."
	case n == len(a) || n == len(b):
		return len(a) < len(b)
	case a[n] == '/' || b[n] == '/': // a directory's contents precede its next sibling
		return a[n] == '/'
	default:
		return a[n] < b[n]
	}
}

func commonPrefix(a, b string) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}
