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

	"github.com/troupe-sh/troupe/internal/progress"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// Protocol names the wire protocol, which consists of the types below, gob-encoded.
const Protocol = "troupe-mirror/1"

const (
	blockSize  = 64 << 10 // the unit in which files are hashed and sent
	bufferSize = 1 << 20
)

// greeting is the sender's first message. Version is the result of its previous copy, or "" if unknown.
type greeting struct {
	Version string
	Seed    uint64 // of the block hashes
}

// answer is the receiver's response to the greeting, and to the end of the copy.
type answer struct {
	Error   string
	Version string
	Files   int // the number of file messages that follow if the versions differ
}

// file describes a file that the receiver has. Files are sent in the order of [tree.Tree.Scan].
type file struct {
	Entry  tree.Entry
	Blocks map[int64]xxh3.Uint128 // hashes by offset; holes have none
}

type op uint8

// Within a pass, removals and truncations come first, to free space. A partly applied pass can be applied again.
const (
	opRemove    op = iota + 1 // deletes a file or a directory tree
	opCreate                  // also opens a regular file and sets its size
	opWrite                   // fills a hole of the open file
	opOverwrite               // replaces a block of the open file; without data, punches a hole
	opFinish                  // sets a file's metadata
	endPass
	endInconsistent // ends a copy that is not point-in-time consistent
	endConsistent
)

// step is one instruction from the sender. Length bytes of raw data follow it.
type step struct {
	Op     op
	Entry  *tree.Entry
	Offset int64
	Length int
}

// readBlocks calls each for every block of a file up to e.Size, skipping holes.
func readBlocks(ctx context.Context, t *tree.Tree, e tree.Entry, data []byte, each func(offset int64, data []byte) error) error {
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
		for at = start - start%blockSize; at < min(end, e.Size); at += blockSize {
			part := data[:min(blockSize, e.Size-at)]
			n, err := f.ReadAt(part, at)
			if err != nil && !errors.Is(err, io.EOF) {
				return err
			}
			clear(part[n:]) // the file has shrunk
			progress.Report(ctx)
			if err := errors.Join(context.Cause(ctx), each(at, part)); err != nil {
				return err
			}
		}
	}
	return tree.Still(f, e) // fails if the file was replaced since the scan
}
