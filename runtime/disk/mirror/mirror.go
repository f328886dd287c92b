// Package mirror replicates a directory tree to another node by sending only the blocks
// that differ.
//
// A copy consists of passes, and each pass sends the changes since the previous one.
// The last pass can run while the writers are paused. It is spooled to a local file, so
// the pause does not depend on the network. A receiver that already has a consistent
// copy logs all passes before it applies any. If either side crashes, the receiver
// therefore has either the old or the new consistent state. rsync provides neither
// property.
package mirror

import (
	"context"
	"errors"
	"io"
	"os"

	"github.com/zeebo/xxh3"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// Protocol names what is spoken here: the types below, in gob.
const Protocol = "troupe-mirror/1"

const (
	block  = 64 << 10
	buffer = 1 << 20
)

// greeting begins a copy: the version that the sender left last time, if it remembers.
type greeting struct {
	Version string
	Seed    uint64
}

// answer is the receiver's to the greeting, and to the end.
type answer struct {
	Error   string
	Version string
	Files   int // so many follow, if the version is another
}

// file is what the receiver has.
type file struct {
	Entry  tree.Entry
	Blocks map[int64]xxh3.Uint128 // by offset; none for holes
}

type op uint8

// Within a pass, whatever gives room back comes first. A pass that was applied in
// part may be applied again.
const (
	remove    op = iota + 1
	create       // and open, at its size, a file with content
	write        // into a hole of the open file
	overwrite    // a block of it; without data it becomes a hole
	finish
	endPass
	endRough // the copy is of no single moment
	endWhole
)

// step is what the sender says. Its data follows it as it is.
type step struct {
	Op     op
	Entry  *tree.Entry
	Offset int64
	Length int
}

// blocks calls each with the blocks of a file, up to its size, that are no holes.
func blocks(ctx context.Context, t *tree.Tree, e tree.Entry, data []byte, each func(offset int64, data []byte) error) error {
	f, err := t.File(e.Path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer f.Close()
	for at := int64(0); at < e.Size; {
		start, end, err := tree.Data(f, at)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		for at = start - start%block; at < min(end, e.Size); at += block {
			part := data[:min(block, e.Size-at)]
			n, err := f.ReadAt(part, at)
			if err != nil && !errors.Is(err, io.EOF) {
				return err
			}
			clear(part[n:]) // it has become shorter
			if err := errors.Join(context.Cause(ctx), each(at, part)); err != nil {
				return err
			}
		}
	}
	return tree.Still(f, e)
}
