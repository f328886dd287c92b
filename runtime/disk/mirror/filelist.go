package mirror

import (
	"cmp"
	"iter"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// fileList holds a receiver's files in the order of [tree.Tree.Scan].
type fileList struct {
	entries tree.List
	blocks  []blockHashes // one for each entry that has content
}

func (l *fileList) add(e tree.Entry, blocks blockHashes) {
	l.entries.Append(e)
	if e.HasContent() {
		l.blocks = append(l.blocks, blocks)
	}
}

func (l *fileList) all() iter.Seq2[tree.Entry, blockHashes] {
	return func(yield func(tree.Entry, blockHashes) bool) {
		rest := l.blocks
		for _, e := range l.entries.All() {
			var blocks blockHashes
			if e.HasContent() {
				blocks, rest = rest[0], rest[1:]
			}
			if !yield(e, blocks) {
				return
			}
		}
	}
}

// match is one path on both sides. The entry of a side that lacks the path is zero.
type match struct {
	index         int // of local in its list
	local, remote tree.Entry
	blocks        blockHashes // of remote
}

func (m match) hasLocal() bool  { return m.local.Path != "" }
func (m match) hasRemote() bool { return m.remote.Path != "" }

// join yields each path of the two lists once, in order.
func join(local *tree.List, remote *fileList) iter.Seq[match] {
	return func(yield func(match) bool) {
		next, stop := iter.Pull2(remote.all())
		defer stop()
		r, blocks, more := next()
		for i, e := range local.All() {
			for ; more && tree.Precedes(r.Path, e.Path); r, blocks, more = next() {
				if !yield(match{remote: r, blocks: blocks}) {
					return
				}
			}
			m := match{index: i, local: e}
			if more && r.Path == e.Path {
				m.remote, m.blocks = r, blocks
				r, blocks, more = next()
			}
			if !yield(m) {
				return
			}
		}
		for more && yield(match{remote: r, blocks: blocks}) {
			r, blocks, more = next()
		}
	}
}

// blockHashes holds the hashes of a file's blocks, sorted by offset. Holes have none.
type blockHashes []blockHash

type blockHash struct {
	offset int64
	sum    xxh3.Uint128
}

func (h blockHashes) at(offset int64) (sum xxh3.Uint128, found bool) {
	i, found := slices.BinarySearchFunc(h, offset, func(b blockHash, offset int64) int { return cmp.Compare(b.offset, offset) })
	if found {
		sum = h[i].sum
	}
	return sum, found
}

// byOffset returns h in the form of the wire protocol.
func (h blockHashes) byOffset() map[int64]xxh3.Uint128 {
	sums := make(map[int64]xxh3.Uint128, len(h))
	for _, b := range h {
		sums[b.offset] = b.sum
	}
	return sums
}

// sortHashes is the inverse of [blockHashes.byOffset].
func sortHashes(sums map[int64]xxh3.Uint128) blockHashes {
	h := make(blockHashes, 0, len(sums))
	for offset, sum := range sums {
		h = append(h, blockHash{offset, sum})
	}
	slices.SortFunc(h, func(a, b blockHash) int { return cmp.Compare(a.offset, b.offset) })
	return h
}
