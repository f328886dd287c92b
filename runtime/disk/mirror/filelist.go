package mirror

import (
	"cmp"
	"encoding/binary"
	"iter"

	"github.com/troupe-sh/troupe/runtime/disk/spill"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// fileList holds a receiver's files in the order of [tree.Tree.Scan].
type fileList struct {
	space   *spill.Space
	entries *tree.List
	spans   *spill.Log // one for each entry that has content

	hashes    *hashLog // shared with earlier lists, and closed separately
	usedBytes int64    // the total length of spans
}

func newFileList(scratch tree.Scratch, hashes *hashLog) *fileList {
	space := scratch.Space()
	return &fileList{space: space, entries: tree.NewList(space), spans: space.NewLog(), hashes: hashes}
}

// add appends a file whose blocks are in l.hashes.
func (l *fileList) add(e tree.Entry, blocks span) {
	l.entries.Append(e)
	if e.HasContent() {
		l.spans.Append(binary.AppendVarint(binary.AppendVarint(nil, blocks.start), blocks.length))
		l.usedBytes += blocks.length
	}
}

// all ends early after a read error, which l.err reports.
func (l *fileList) all() iter.Seq2[tree.Entry, span] {
	return func(yield func(tree.Entry, span) bool) {
		spans := l.spans.Reader(0, l.spans.Len())
		for e := range l.entries.All() {
			var blocks span
			if e.HasContent() {
				blocks.start, _ = binary.ReadVarint(spans)
				blocks.length, _ = binary.ReadVarint(spans)
			}
			if l.err() != nil || !yield(e, blocks) {
				return
			}
		}
	}
}

func (l *fileList) err() error { return cmp.Or(l.space.Err(), l.hashes.space.Err()) }

// successor returns an empty list for the files after the next pass. It shares l.hashes, so that a pass does not
// rewrite the hashes of unchanged files, unless most of those hashes are outdated.
func (l *fileList) successor(scratch tree.Scratch) *fileList {
	if l.hashes.log.Len() > 2*l.usedBytes {
		return newFileList(scratch, newHashLog(scratch))
	}
	return newFileList(scratch, l.hashes)
}

// close releases the files of l that kept does not use. Both can be nil.
func (l *fileList) close(kept *fileList) {
	if l == nil || l == kept {
		return
	}
	l.space.Close()
	if kept == nil || kept.hashes != l.hashes {
		l.hashes.space.Close()
	}
}

// match is one path on both sides. The entry of a side that lacks the path is zero.
type match struct {
	local, remote tree.Entry
	blocks        span // of remote
}

func (m match) hasLocal() bool  { return m.local.Path != "" }
func (m match) hasRemote() bool { return m.remote.Path != "" }

// join yields each path of the two lists once, in order.
func join(local *tree.List, remote *fileList) iter.Seq[match] {
	return func(yield func(match) bool) {
		next, stop := iter.Pull2(remote.all())
		defer stop()
		r, blocks, more := next()
		for e := range local.All() {
			for ; more && tree.Precedes(r.Path, e.Path); r, blocks, more = next() {
				if !yield(match{remote: r, blocks: blocks}) {
					return
				}
			}
			m := match{local: e}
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
