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
	needsFinish map[string]bool // the paths whose metadata must be set at the end of the pass
	totalBytes  int64           // the total size of all files
	sentBytes   int64
}

func (p *pass) run(ctx context.Context) error {
	entries, err := p.tree.Scan(ctx)
	if err != nil {
		return err
	}
	p.totalBytes = tree.Bytes(entries)
	p.blockBuffer = make([]byte, blockSize)
	p.needsFinish = map[string]bool{}
	p.removeStale(entries)
	for _, e := range entries {
		if err := p.syncEntry(ctx, e); err != nil {
			return err
		}
	}
	for _, e := range slices.Backward(entries) {
		if p.needsFinish[e.Path] {
			p.out.emit(step{Op: opFinish, Entry: &e}, nil)
		}
	}
	p.out.emit(step{Op: endPass}, nil)
	return p.out.flush()
}

// removeStale removes the files that were deleted or changed their kind, and truncates those that have shrunk.
func (p *pass) removeStale(entries []tree.Entry) {
	remoteFiles := p.remote.files
	kept := make(map[string]bool, len(entries))
	for _, e := range entries {
		previous, ok := remoteFiles[e.Path]
		linkTargetStays := e.SameAs == "" || kept[e.SameAs]
		kept[e.Path] = ok && e.SameKind(previous.Entry) && linkTargetStays
	}
	for name := range remoteFiles {
		if kept[name] {
			continue
		}
		// Removal is recursive, so only the topmost stale path needs a step.
		delete(remoteFiles, name)
		if kept[path.Dir(name)] {
			p.out.emit(step{Op: opRemove, Entry: &tree.Entry{Path: name}}, nil)
			p.needsFinish[path.Dir(name)] = true
		}
	}
	for _, e := range entries {
		if e.HasContent() && e.Size < remoteFiles[e.Path].Entry.Size {
			p.out.emit(step{Op: opCreate, Entry: &e}, nil) // truncates the file
		}
	}
}

// syncEntry emits the steps that create or update one file.
func (p *pass) syncEntry(ctx context.Context, e tree.Entry) error {
	previous, exists := p.remote.files[e.Path]
	current := file{e, previous.Blocks}
	mayHaveChanged := e.HasContent() && !e.Unchanged(previous.Entry)
	if mayHaveChanged || !exists {
		p.out.emit(step{Op: opCreate, Entry: &e}, nil)
	}
	if !exists {
		p.needsFinish[path.Dir(e.Path)] = true
	}
	if mayHaveChanged || !e.Like(previous.Entry) { // Like compares the metadata
		p.needsFinish[e.Path] = true
	}
	if mayHaveChanged {
		current.Blocks = map[int64]xxh3.Uint128{}
		if err := p.syncContent(ctx, previous, current); tree.Vanished(err) {
			current.Entry.Stamp = tree.Stamp{} // the next pass handles the file
		} else if err != nil {
			return err
		}
	}
	p.remote.files[e.Path] = current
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
