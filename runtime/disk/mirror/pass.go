package mirror

import (
	"context"
	"path"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// pass scans the tree once, and emits the steps that bring the receiver up to date.
type pass struct {
	tree        *tree.Tree
	remote      *Memory // the files that the receiver has, updated as steps are emitted
	out         *stepWriter
	blockBuffer []byte
	needsFinish map[tree.PackedPath]bool // the paths whose metadata must be set at the end of the pass
	totalBytes  int64                    // the total size of all files
	sentBytes   int64
}

func (p *pass) run(ctx context.Context) error {
	entries, err := p.tree.Scan(ctx)
	if err != nil {
		return err
	}
	p.blockBuffer = make([]byte, blockSize)
	p.needsFinish = map[tree.PackedPath]bool{}
	p.removeStale(entries)
	for _, e := range entries {
		if err := p.syncEntry(ctx, e); err != nil {
			return err
		}
	}
	for _, e := range slices.Backward(entries) {
		if p.needsFinish[e.Path] {
			p.out.emit(step{Op: opFinish, Entry: new(e.Unpack())}, nil)
		}
	}
	p.out.emit(step{Op: endPass}, nil)
	return p.out.flush()
}

// removeStale removes the files that were deleted or changed their kind, and truncates those that have shrunk.
func (p *pass) removeStale(entries []tree.Packed) {
	remoteFiles := p.remote.files
	kept := make(map[tree.PackedPath]bool, len(entries))
	for _, e := range entries {
		previous, ok := remoteFiles[e.Path]
		linkTargetStays := e.SameAs == tree.PackPath("") || kept[e.SameAs]
		kept[e.Path] = ok && e.Unpack().SameKind(previous.entry.Unpack()) && linkTargetStays
	}
	for name := range remoteFiles {
		if kept[name] {
			continue
		}
		// Removal is recursive, so only the topmost stale path needs a step.
		delete(remoteFiles, name)
		if dir := parentOf(name); kept[dir] {
			p.out.emit(step{Op: opRemove, Entry: &tree.Entry{Path: name.String()}}, nil)
			p.needsFinish[dir] = true
		}
	}
	for _, e := range entries {
		if e.HasContent() && e.Unpack().Size < remoteFiles[e.Path].entry.Unpack().Size {
			p.out.emit(step{Op: opCreate, Entry: new(e.Unpack())}, nil) // truncates the file
		}
	}
}

func parentOf(p tree.PackedPath) tree.PackedPath { return tree.PackPath(path.Dir(p.String())) }

// syncEntry emits the steps that create or update one file.
func (p *pass) syncEntry(ctx context.Context, packed tree.Packed) error {
	remote, exists := p.remote.files[packed.Path]
	e, previous := packed.Unpack(), remote.unpack()
	if e.HasContent() {
		p.totalBytes += e.Size
	}
	current := file{e, previous.Blocks}
	mayHaveChanged := e.HasContent() && !e.Unchanged(previous.Entry)
	if mayHaveChanged || !exists {
		p.out.emit(step{Op: opCreate, Entry: &e}, nil)
	}
	if !exists {
		p.needsFinish[parentOf(packed.Path)] = true
	}
	if mayHaveChanged || !e.Like(previous.Entry) { // Like compares the metadata
		p.needsFinish[packed.Path] = true
	}
	if mayHaveChanged {
		current.Blocks = map[int64]xxh3.Uint128{}
		if err := p.syncContent(ctx, previous, current); tree.Vanished(err) {
			current.Entry.Stamp = tree.Stamp{} // the next pass handles the file
			packed = current.Entry.Pack()
		} else if err != nil {
			return err
		}
	}
	p.remote.files[packed.Path] = packedFile{packed, current.Blocks}
	return p.out.err
}

// syncContent sends the blocks whose hashes differ from previous, and fills current.Blocks. Blocks that no longer
// exist become holes.
func (p *pass) syncContent(ctx context.Context, previous, current file) error {
	err := readBlocks(ctx, p.tree, current.Entry, p.blockBuffer, func(offset int64, data []byte) error {
		sum := xxh3.Hash128Seed(data, p.remote.seed)
		current.Blocks[offset] = sum
		switch old, had := previous.Blocks[offset]; {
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
	for offset := range previous.Blocks {
		if _, has := current.Blocks[offset]; !has && offset < current.Entry.Size {
			p.out.emit(step{Op: opOverwrite, Offset: offset}, nil)
		}
	}
	return err
}
