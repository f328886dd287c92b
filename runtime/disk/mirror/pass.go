package mirror

import (
	"context"
	"path"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// pass says once what has to change for the receiver to have what the tree has.
type pass struct {
	tree    *tree.Tree
	memory  *Memory
	out     *steps
	data    []byte
	touched map[string]bool // by path: to be finished
	bytes   int64           // of all files
	sent    int64
}

func (p *pass) run(ctx context.Context) error {
	entries, err := p.tree.Scan(ctx)
	if err != nil {
		return err
	}
	p.bytes, p.data, p.touched = tree.Bytes(entries), make([]byte, block), map[string]bool{}
	p.clear(entries)
	for _, e := range entries {
		if err := p.bring(ctx, e); err != nil {
			return err
		}
	}
	for _, e := range slices.Backward(entries) {
		if p.touched[e.Path] {
			p.out.say(step{Op: finish, Entry: &e}, nil)
		}
	}
	p.out.say(step{Op: endPass}, nil)
	return p.out.flush()
}

// clear takes away what is gone or in the way, and cuts what has become shorter.
func (p *pass) clear(entries []tree.Entry) {
	has, stays := p.memory.files, make(map[string]bool, len(entries))
	for _, e := range entries {
		was, ok := has[e.Path]
		stays[e.Path] = ok && e.SameKind(was.Entry) && (e.SameAs == "" || stays[e.SameAs])
	}
	for at := range has {
		if stays[at] {
			continue
		}
		if delete(has, at); stays[path.Dir(at)] {
			p.out.say(step{Op: remove, Entry: &tree.Entry{Path: at}}, nil)
			p.touched[path.Dir(at)] = true
		}
	}
	for _, e := range entries {
		if e.HasContent() && e.Size < has[e.Path].Entry.Size {
			p.out.say(step{Op: create, Entry: &e}, nil)
		}
	}
}

// bring makes one file and its content.
func (p *pass) bring(ctx context.Context, e tree.Entry) error {
	was, there := p.memory.files[e.Path]
	is := file{e, was.Blocks}
	read := e.HasContent() && !e.Unchanged(was.Entry)
	if read || !there {
		p.out.say(step{Op: create, Entry: &e}, nil)
	}
	if !there {
		p.touched[path.Dir(e.Path)] = true
	}
	if read || !e.Like(was.Entry) {
		p.touched[e.Path] = true
	}
	if read {
		is.Blocks = map[int64]xxh3.Uint128{}
		if err := p.content(ctx, was, is); tree.Vanished(err) {
			is.Entry.Stamp = tree.Stamp{} // the next pass sees to it
		} else if err != nil {
			return err
		}
	}
	p.memory.files[e.Path] = is
	return p.out.err
}

func (p *pass) content(ctx context.Context, was, is file) error {
	err := blocks(ctx, p.tree, is.Entry, p.data, func(offset int64, data []byte) error {
		sum := xxh3.Hash128Seed(data, p.memory.seed)
		is.Blocks[offset] = sum
		switch old, had := was.Blocks[offset]; {
		case !had:
			p.out.say(step{Op: write, Offset: offset}, data)
		case old != sum:
			p.out.say(step{Op: overwrite, Offset: offset}, data)
		default:
			return nil
		}
		p.sent += int64(len(data))
		return p.out.err
	})
	for offset := range was.Blocks {
		if _, has := is.Blocks[offset]; !has && offset < is.Entry.Size {
			p.out.say(step{Op: overwrite, Offset: offset}, nil)
		}
	}
	return err
}
