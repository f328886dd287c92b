package mirror

import (
	"context"
	"path"
	"slices"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// pass scans the tree once, and emits the steps that bring the receiver up to date. A volume's size limits its
// inodes, but hardly its hard links, so no map has a key for each name.
type pass struct {
	tree        *tree.Tree
	remote      *Memory  // the files that the receiver has before the pass
	updated     fileList // the files that it has afterwards
	out         *stepWriter
	blockBuffer []byte
	needsFinish []bool                   // by index in the scan: the metadata must be set at the end of the pass
	changedDirs map[tree.PackedPath]bool // likewise, because files were created or removed in them
	totalBytes  int64                    // the total size of all files
	sentBytes   int64
}

func (p *pass) run(ctx context.Context) error {
	entries, err := p.tree.Scan(ctx)
	if err != nil {
		return err
	}
	p.blockBuffer = make([]byte, blockSize)
	p.needsFinish = make([]bool, entries.Len())
	p.changedDirs = map[tree.PackedPath]bool{}
	kept := p.removeStale(entries)
	for m := range join(entries, &p.remote.files) {
		if !m.hasLocal() {
			continue
		}
		if !kept[m.index] {
			m.remote, m.blocks = tree.Entry{}, nil
		}
		if err := p.syncEntry(ctx, m); err != nil {
			return err
		}
	}
	p.remote.files = p.updated
	p.finish(entries)
	p.out.emit(step{Op: endPass}, nil)
	return p.out.flush()
}

// removeStale removes the files that were deleted or changed their kind, and truncates those that have shrunk. It
// reports for each entry whether the receiver still has that file.
func (p *pass) removeStale(entries *tree.List) []bool {
	kept := make([]bool, entries.Len())
	keptPaths := map[tree.PackedPath]bool{} // only of directories and link targets
	linkTargets := entries.LinkTargets()
	var shrunk tree.List
	for m := range join(entries, &p.remote.files) {
		if !m.hasRemote() {
			continue
		}
		e := m.local
		linkTargetStays := e.SameAs == "" || keptPaths[tree.PackPath(e.SameAs)]
		if stays := m.hasLocal() && e.SameKind(m.remote) && linkTargetStays; !stays {
			// Removal is recursive, so only the topmost stale path needs a step.
			if dir := parentOf(m.remote); keptPaths[dir] {
				p.out.emit(step{Op: opRemove, Entry: &tree.Entry{Path: m.remote.Path}}, nil)
				p.changedDirs[dir] = true
			}
			continue
		}
		kept[m.index] = true
		if name := tree.PackPath(e.Path); e.Type() == unix.S_IFDIR || linkTargets[name] {
			keptPaths[name] = true
		}
		if e.HasContent() && e.Size < m.remote.Size {
			shrunk.Append(e)
		}
	}
	for _, e := range shrunk.All() {
		p.out.emit(step{Op: opCreate, Entry: &e}, nil) // truncates the file
	}
	return kept
}

func parentOf(e tree.Entry) tree.PackedPath { return tree.PackPath(path.Dir(e.Path)) }

// syncEntry emits the steps that create or update one file.
func (p *pass) syncEntry(ctx context.Context, m match) (err error) {
	e, blocks := m.local, m.blocks
	if e.HasContent() {
		p.totalBytes += e.Size
	}
	mayHaveChanged := e.HasContent() && !e.Unchanged(m.remote)
	if mayHaveChanged || !m.hasRemote() {
		p.out.emit(step{Op: opCreate, Entry: new(e)}, nil)
	}
	if !m.hasRemote() {
		p.changedDirs[parentOf(e)] = true
	}
	p.needsFinish[m.index] = mayHaveChanged || !e.Like(m.remote) // Like compares the metadata
	if mayHaveChanged {
		if blocks, err = p.syncContent(ctx, e, m.blocks); tree.Vanished(err) {
			e.Stamp = tree.Stamp{} // the next pass handles the file
		} else if err != nil {
			return err
		}
	}
	p.updated.add(e, blocks)
	return p.out.err
}

// syncContent sends the blocks whose hashes differ from previous. Blocks that no longer exist become holes. It
// returns the receiver's new hashes, even if the file has vanished.
func (p *pass) syncContent(ctx context.Context, e tree.Entry, previous blockHashes) (current blockHashes, err error) {
	err = readBlocks(ctx, p.tree, e, p.blockBuffer, func(offset int64, data []byte) error {
		sum := xxh3.Hash128Seed(data, p.remote.seed)
		current = append(current, blockHash{offset, sum})
		switch old, had := previous.at(offset); {
		case !had:
			p.out.emit(step{Op: opWrite, Offset: offset}, data)
		case old != sum:
			p.out.emit(step{Op: opOverwrite, Offset: offset}, data)
		default:
			return nil
		}
		p.sentBytes += int64(len(data))
		return p.out.err
	})
	for _, b := range previous {
		if _, has := current.at(b.offset); !has && b.offset < e.Size {
			p.out.emit(step{Op: opOverwrite, Offset: b.offset}, nil)
		}
	}
	return current, err
}

// finish emits the steps that set metadata, each directory's after those of its contents.
func (p *pass) finish(entries *tree.List) {
	var dirs []tree.Packed
	for i, e := range entries.All() {
		switch {
		case e.Type() == unix.S_IFDIR && (p.needsFinish[i] || p.changedDirs[tree.PackPath(e.Path)]):
			dirs = append(dirs, e.Pack())
		case p.needsFinish[i]:
			p.out.emit(step{Op: opFinish, Entry: new(e)}, nil)
		}
	}
	for _, dir := range slices.Backward(dirs) {
		p.out.emit(step{Op: opFinish, Entry: new(dir.Unpack())}, nil)
	}
}
