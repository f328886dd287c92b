package tree

import (
	"encoding/binary"
	"iter"
	"unique"
)

// List is a compact sequence of entries. Each is encoded as its difference from the previous one, so in the order of
// [Tree.Scan] a name takes about as much memory as it takes of its directory. The zero value is empty.
type List struct {
	encoded   []byte
	length    int
	last      Entry
	texts     []texts
	textIndex map[texts]int
}

// texts holds the long fields of an entry, which the names of one inode have in common.
type texts struct {
	sameAs, target PackedPath
	attrs          unique.Handle[string]
}

// numbers holds the numeric fields of an entry.
type numbers [8]int64

func numbersOf(e Entry) numbers {
	return numbers{int64(e.Mode), int64(e.UID), int64(e.GID), e.Size, e.Modified, int64(e.Device), int64(e.Stamp.Inode), e.Stamp.Changed}
}

func (n numbers) entry() Entry {
	return Entry{Mode: uint32(n[0]), UID: uint32(n[1]), GID: uint32(n[2]), Size: n[3], Modified: n[4], Device: uint64(n[5]), Stamp: Stamp{uint64(n[6]), n[7]}}
}

// Len returns the number of entries.
func (l *List) Len() int { return l.length }

// Append adds e at the end.
func (l *List) Append(e Entry) {
	put := func(n int64) { l.encoded = binary.AppendVarint(l.encoded, n) }
	common := commonPrefix(l.last.Path, e.Path)
	put(int64(common))
	put(int64(len(e.Path) - common))
	l.encoded = append(l.encoded, e.Path[common:]...)
	previous := numbersOf(l.last)
	for i, n := range numbersOf(e) {
		put(n - previous[i]) // the addition in All undoes an overflow
	}
	put(int64(l.intern(texts{PackPath(e.SameAs), PackPath(e.Target), packAttrs(e.Attrs)})))
	l.last = e
	l.length++
}

// intern returns the index of t in l.texts, and adds t if it is new.
func (l *List) intern(t texts) int {
	if i, ok := l.textIndex[t]; ok {
		return i
	}
	if l.textIndex == nil {
		l.textIndex = map[texts]int{}
	}
	l.textIndex[t] = len(l.texts)
	l.texts = append(l.texts, t)
	return len(l.texts) - 1
}

// All yields the entries with their indexes.
func (l *List) All() iter.Seq2[int, Entry] {
	return func(yield func(int, Entry) bool) {
		rest := l.encoded
		next := func() int64 {
			n, width := binary.Varint(rest)
			rest = rest[width:]
			return n
		}
		var path []byte
		var current numbers
		for index := range l.length {
			common, added := next(), next()
			path = append(path[:common], rest[:added]...)
			rest = rest[added:]
			for i := range current {
				current[i] += next()
			}
			e, t := current.entry(), l.texts[next()]
			e.Path, e.SameAs, e.Target, e.Attrs = string(path), t.sameAs.String(), t.target.String(), unpackAttrs(t.attrs)
			if !yield(index, e) {
				return
			}
		}
	}
}

// LinkTargets returns the set of paths that occur as an [Entry.SameAs].
func (l *List) LinkTargets() map[PackedPath]bool {
	targets := map[PackedPath]bool{}
	for _, t := range l.texts {
		if t.sameAs != (PackedPath{}) {
			targets[t.sameAs] = true
		}
	}
	return targets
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
