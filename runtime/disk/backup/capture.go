package backup

import (
	"context"
	"errors"
	"io"
	"os"
	"time"

	"github.com/kopia/kopia/repo"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// capture stores a point-in-time copy of a volume. Settled files, whose last write is old enough for any further
// change to be detected, are read while pods run. The others are copied to a local spool file while the pods are
// paused, and uploaded afterwards.
type capture struct {
	writer   repo.RepositoryWriter
	tree     *tree.Tree
	scratch  tree.Scratch
	askAgent func(order.Report) error // sends a pause or resume request, and waits for its confirmation

	items    []packedItem // the volume's files; object is set once the content is uploaded
	pausedAt time.Time
}

func (c *capture) run(ctx context.Context) error {
	for range 2 { // the second round stores the files that settled during the first
		if err := c.storeSettled(ctx); err != nil {
			return err
		}
	}
	spool, err := c.scratch.Temp()
	if err != nil {
		return err
	}
	defer spool.Close()
	if err := c.askAgent(order.Report{Pause: true}); err != nil {
		return err
	}
	c.pausedAt = time.Now()
	offsets, err := c.spoolRemaining(ctx, spool)
	if err := errors.Join(err, c.askAgent(order.Report{Resume: true})); err != nil {
		return err
	}
	setMeter(ctx, c.position())
	return forEachFile(ctx, c.items, func(ctx context.Context, it *item) error {
		if it.Object != "" {
			return nil
		}
		return c.store(ctx, it, spool, offsets[tree.PackPath(it.Entry.Path)])
	})
}

// position counts the files that are already stored as done.
func (c *capture) position() (p order.Position) {
	for _, it := range c.items {
		if !it.entry.HasContent() {
			continue
		}
		size := it.entry.Unpack().Size
		p.Total += size
		if it.object != "" {
			p.Done += size
		}
	}
	return p
}

// scan rebuilds c.items. Only unchanged files keep their object.
func (c *capture) scan(ctx context.Context) error {
	stored := map[tree.Stamp]packedItem{}
	for _, it := range c.items {
		if it.object != "" {
			stored[it.entry.Unpack().Stamp] = it
		}
	}
	c.items = c.items[:0]
	return c.tree.Walk(ctx, c.scratch, func(e tree.Entry) error {
		var it packedItem
		if was := stored[e.Stamp]; e.HasContent() && e.Unchanged(was.entry.Unpack()) {
			it = was
		}
		it.entry = e.Pack()
		c.items = append(c.items, it)
		return nil
	})
}

// storeSettled rescans the volume, and uploads the settled files that are not stored yet.
func (c *capture) storeSettled(ctx context.Context) error {
	if err := errors.Join(c.tree.Settle(), c.scan(ctx)); err != nil {
		return err
	}
	setMeter(ctx, c.position())
	return forEachFile(ctx, c.items, func(ctx context.Context, it *item) error {
		if it.Object != "" || !it.Entry.Settled() {
			return nil
		}
		f, err := c.tree.File(it.Entry.Path, os.O_RDONLY)
		if err == nil {
			defer f.Close()
			_, _, _ = tree.Data(f, 0)     // waits for a write in progress
			err = tree.Still(f, it.Entry) // checks that the file was not replaced since the scan
		}
		if tree.Vanished(err) {
			return nil
		}
		if err != nil {
			return err
		}
		return c.store(ctx, it, f, 0)
	})
}

func (c *capture) store(ctx context.Context, it *item, from io.ReaderAt, offset int64) error {
	id, _, err := writeObject(ctx, c.writer, io.NewSectionReader(from, offset, it.Entry.Size), it.Entry.Size)
	it.Object = id.String()
	it.fresh = true // this backup wrote the content, so verification always reads it back
	return err
}

// spoolRemaining copies the files that are not stored yet into spool, and returns their offsets by path.
func (c *capture) spoolRemaining(ctx context.Context, spool *os.File) (map[tree.PackedPath]int64, error) {
	if err := c.scan(ctx); err != nil {
		return nil, err
	}
	// A reflink needs an offset at a block boundary. On arm64, Btrfs and XFS can have blocks as large as a page.
	page := int64(os.Getpagesize())
	offsets := map[tree.PackedPath]int64{}
	end := int64(0)
	for _, it := range c.items {
		if !it.entry.HasContent() || it.object != "" {
			continue
		}
		e := it.entry.Unpack()
		if err := c.copyToSpool(e, spool, end); err != nil {
			return nil, err
		}
		offsets[it.entry.Path] = end
		pages := (e.Size + page - 1) / page
		end += pages * page
	}
	return offsets, spool.Truncate(end)
}

// copyToSpool copies a file to an offset in the spool, skipping holes.
func (c *capture) copyToSpool(e tree.Entry, to *os.File, offset int64) error {
	f, err := c.tree.File(e.Path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer f.Close()
	if unix.IoctlFileCloneRange(int(to.Fd()), &unix.FileCloneRange{Src_fd: int64(f.Fd()), Dest_offset: uint64(offset)}) == nil {
		return nil // a reflink, as on XFS, copies no data
	}
	var start, end int64 // the current range of data between holes
	for {
		start, end, err = tree.Data(f, end)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err := errors.Join(err, c.scratch.Room(end-start)); err != nil {
			return err
		}
		if _, err := io.Copy(io.NewOffsetWriter(to, offset+start), io.NewSectionReader(f, start, end-start)); err != nil {
			return err
		}
	}
}
