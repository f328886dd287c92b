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
	tree    *tree.Tree
	memory  *Memory
	out     *stepWriter
	data    []byte
	touched map[string]bool // the paths that need a finish step
	bytes   int64           // the total size of all files
	sent    int64
}

func (p *pass) run(ctx context.Context) error {
	entries, err := p.tree.Scan(ctx)
	if err != nil {
		return err
	}
	p.bytes, p.data, p.touched = tree.Bytes(entries), make([]byte, block), map[string]bool{}
	p.removeStale(entries)
	for _, e := range entries {
		if err := p.syncEntry(ctx, e); err != nil {
			return err
		}
	}
	for _, e := range slices.Backward(entries) {
		if p.touched[e.Path] {
			p.out.emit(step{Op: finish, Entry: &e}, nil)
		}
	}
	p.out.emit(step{Op: endPass}, nil)
	return p.out.flush()
}

// removeStale removes the files that were deleted or changed their kind, and truncates those that have shrunk.
func (p *pass) removeStale(entries []tree.Entry) {
	has, stays := p.memory.files, make(map[string]bool, len(entries))
	for _, e := range entries {
		was, ok := has[e.Path]
		linkTargetStays := e.SameAs == "" || stays[e.SameAs]
		stays[e.Path] = ok && e.SameKind(was.Entry) && linkTargetStays
	}
	for at := range has {
		if stays[at] {
			continue
		}
		if delete(has, at); stays[path.Dir(at)] {
			p.out.emit(step{Op: remove, Entry: &tree.Entry{Path: at}}, nil)
			p.touched[path.Dir(at)] = true
		}
	}
	for _, e := range entries {
		if e.HasContent() && e.Size < has[e.Path].Entry.Size {
			p.out.emit(step{Op: create, Entry: &e}, nil)
		}
	}
}

// syncEntry emits the steps that create or update one file.
func (p *pass) syncEntry(ctx context.Context, e tree.Entry) error {
	was, there := p.memory.files[e.Path]
	is := file{e, was.Blocks}
	read := e.HasContent() && !e.Unchanged(was.Entry)
	if read || !there {
		p.out.emit(step{Op: create, Entry: &e}, nil)
	}
	if !there {
		p.touched[path.Dir(e.Path)] = true
	}
	if read || !e.Like(was.Entry) {
		p.touched[e.Path] = true
	}
	if read {
		is.Blocks = map[int64]xxh3.Uint128{}
		if err := p.syncContent(ctx, was, is); tree.Vanished(err) {
			is.Entry.Stamp = tree.Stamp{} // the next pass handles the file
		} else if err != nil {
			return err
		}
	}
	p.memory.files[e.Path] = is
	return p.out.err
}

func (p *pass) syncContent(ctx context.Context, was, is file) error {
	err := readBlocks(ctx, p.tree, is.Entry, p.data, func(offset int64, data []byte) error {
		sum := xxh3.Hash128Seed(data, p.memory.seed)
		is.Blocks[offset] = sum
		switch old, had := was.Blocks[offset]; {
		case !had:
			p.out.emit(step{Op: write, Offset: offset}, data)
		case old != sum:
			p.out.emit(step{Op: overwrite, Offset: offset}, data)
		default:
			return nil
		}
		p.sent += int64(len(data))
		return p.out.err
	})
	for offset := range was.Blocks {
		if _, has := is.Blocks[offset]; !has && offset < is.Entry.Size {
			p.out.emit(step{Op: overwrite, Offset: offset}, nil)
		}
	}
	return err
}
