package mirror

import (
	"cmp"
	"context"
	"path"
	"strings"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/spill"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// pass scans the tree once, and emits the steps that bring the receiver up to date. Everything that grows with the
// number of files or blocks spills to scratch.
type pass struct {
	tree    *tree.Tree
	scratch tree.Scratch
	remote  *Memory // the files that the receiver has before the pass
	out     *stepWriter

	entries     *tree.List
	updated     *fileList    // the files that the receiver has afterwards
	newFiles    *spill.Table // regular files that the pass creates, so that their hard links must be re-created too
	changedDirs *spill.Table // directories in which the pass creates or removes files
	lastChanged string       // the latest of changedDirs
	blockBuffer []byte

	totalBytes int64 // the total size of all files
	sentBytes  int64
}

func (p *pass) run(ctx context.Context) (err error) {
	space := p.scratch.Space()
	defer space.Close()
	if p.entries, err = p.tree.Scan(ctx, p.scratch, space); err != nil {
		return err
	}
	previous := p.remote.files
	p.updated = previous.successor(p.scratch)
	defer func() { // only one of the two lists stays
		previous.close(p.remote.files)
		p.updated.close(p.remote.files)
	}()
	p.newFiles, p.changedDirs = space.NewTable(), space.NewTable()
	p.blockBuffer = make([]byte, blockSize)

	p.removeStale(tree.NewList(space))
	for m := range p.localFiles {
		if err := p.syncEntry(ctx, m); err != nil {
			return err
		}
	}
	p.finish()
	// After a read error the steps are wrong, so the pass must not end.
	if err := cmp.Or(space.Err(), previous.err(), p.updated.err()); err != nil {
		return err
	}
	p.updated.entries.Seal()
	p.remote.files = p.updated
	p.out.emit(step{Op: endPass}, nil)
	return p.out.flush()
}

// removeStale removes the files that were deleted or changed their kind, and then truncates those that have shrunk.
func (p *pass) removeStale(shrunk *tree.List) {
	lastRemoved := "/" // with a trailing slash
	for m := range join(p.entries, p.remote.files) {
		e := m.local
		if p.stays(m) {
			if e.HasContent() && e.Size < m.remote.Size {
				shrunk.Append(e)
			}
			continue
		}
		if e.HasContent() {
			p.newFiles.Put(e.Path)
		}
		// Removal is recursive, so only the topmost stale path needs a step.
		if m.hasRemote() && !strings.HasPrefix(m.remote.Path, lastRemoved) {
			p.out.emit(step{Op: opRemove, Entry: &tree.Entry{Path: m.remote.Path}}, nil)
			p.markParentChanged(m.remote)
			lastRemoved = m.remote.Path + "/"
		}
	}
	for e := range shrunk.All() {
		p.out.emit(step{Op: opCreate, Entry: &e}, nil) // truncates the file
	}
}

// stays reports whether the receiver's file can be updated in place.
func (p *pass) stays(m match) bool {
	sameKind := m.hasLocal() && m.hasRemote() && m.local.SameKind(m.remote)
	return sameKind && (m.local.SameAs == "" || !p.newFiles.Has(m.local.SameAs))
}

// localFiles yields each local file, with what the receiver has of it after removeStale.
func (p *pass) localFiles(yield func(match) bool) {
	for m := range join(p.entries, p.remote.files) {
		if !p.stays(m) {
			m = match{local: m.local}
		}
		if m.hasLocal() && !yield(m) {
			return
		}
	}
}

func (p *pass) markParentChanged(e tree.Entry) {
	if dir := path.Dir(e.Path); dir != p.lastChanged {
		p.changedDirs.Put(dir)
		p.lastChanged = dir
	}
}

func (m match) contentMayDiffer() bool { return m.local.HasContent() && !m.local.Unchanged(m.remote) }

// syncEntry emits the steps that create or update one file.
func (p *pass) syncEntry(ctx context.Context, m match) (err error) {
	e := m.local
	if e.HasContent() {
		p.totalBytes += e.Size
	}
	if m.contentMayDiffer() || !m.hasRemote() {
		p.out.emit(step{Op: opCreate, Entry: new(e)}, nil)
	}
	if !m.hasRemote() {
		p.markParentChanged(e)
	}
	var blocks span
	if !m.contentMayDiffer() {
		blocks = p.updated.hashes.adopt(p.remote.files.hashes, m.blocks)
	} else if blocks, err = p.syncContent(ctx, e, m.blocks); tree.Vanished(err) {
		e.Stamp = tree.Stamp{} // the next pass handles the file
	} else if err != nil {
		return err
	}
	p.updated.add(e, blocks)
	return p.out.err
}

// syncContent sends the blocks whose hashes differ from previous. Blocks that no longer exist become holes. It
// returns the receiver's new hashes, even if the file has vanished.
func (p *pass) syncContent(ctx context.Context, e tree.Entry, previous span) (current span, err error) {
	old := p.remote.files.hashes.read(previous)
	punchHolesBefore := func(offset int64) {
		for ; old.valid && old.offset < offset; old.advance() {
			p.out.emit(step{Op: opOverwrite, Offset: old.offset}, nil)
		}
	}
	err = readBlocks(ctx, p.tree, e, p.blockBuffer, func(offset int64, data []byte) error {
		sum := xxh3.Hash128Seed(data, p.remote.seed)
		p.updated.hashes.add(&current, offset, sum)
		punchHolesBefore(offset)
		op := opWrite
		if old.valid && old.offset == offset {
			unchanged := old.sum == sum
			if old.advance(); unchanged {
				return nil
			}
			op = opOverwrite
		}
		p.out.emit(step{Op: op, Offset: offset}, data)
		p.sentBytes += int64(len(data))
		return p.out.err
	})
	punchHolesBefore(e.Size)
	return current, err
}

// finish emits the steps that set metadata. All files exist by then, so no later step changes a directory's time.
func (p *pass) finish() {
	for m := range p.localFiles {
		e := m.local
		dirChanged := e.Type() == unix.S_IFDIR && p.changedDirs.Has(e.Path)
		if dirChanged || m.contentMayDiffer() || !e.Like(m.remote) { // Like compares the metadata
			p.out.emit(step{Op: opFinish, Entry: new(e)}, nil)
		}
	}
}
