package backup

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"github.com/kopia/kopia/fs"
	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/object"
	"github.com/kopia/kopia/snapshot"
	"github.com/kopia/kopia/snapshot/snapshotfs"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

const (
	listingFile     = "listing" // gob-encoded items, each directory before its contents
	dataDir         = "data"
	compressor      = "zstd-fastest"
	concurrentFiles = 4
)

// item is a file of a backup. It is a stored format: fields can be added, but not changed.
type item struct {
	Entry  tree.Entry
	Object string // the ID of the Kopia object with the content

	fresh bool // Object was written by this backup
}

// packedItem is an item as it is held in memory.
type packedItem struct {
	entry  tree.Packed
	object string
	fresh  bool
}

func (p packedItem) unpack() item { return item{p.entry.Unpack(), p.object, p.fresh} }

// forEachFile calls f concurrently for the items that have content. f can set an item's Object and fresh.
func forEachFile(ctx context.Context, items []packedItem, f func(context.Context, *item) error) error {
	group, groupCtx := errgroup.WithContext(ctx)
	var next atomic.Int64
	for range concurrentFiles { // a goroutine for each small file would spend much of its time growing its stack
		group.Go(func() error {
			for {
				i := next.Add(1) - 1 // claims the next item
				if i >= int64(len(items)) || groupCtx.Err() != nil {
					return nil
				}
				if !items[i].entry.HasContent() {
					continue
				}
				it := items[i].unpack()
				if err := f(groupCtx, &it); err != nil {
					return fmt.Errorf("file %q: %w", it.Entry.Path, err)
				}
				items[i].object, items[i].fresh = it.Object, it.fresh
			}
		})
	}
	return errors.Join(group.Wait(), ctx.Err())
}

// bufferSize is the unit in which files are read and written.
const bufferSize = 1 << 20

var buffers = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// writeObject writes content as an object. If size is known, it is the length of content; otherwise 0.
func writeObject(ctx context.Context, w repo.RepositoryWriter, content io.Reader, size int64) (object.ID, int64, error) {
	options := object.WriterOptions{Compressor: compressor, MetadataCompressor: compressor}
	if size > bufferSize { // a smaller file is usually one chunk, which would only be copied once more
		options.AsyncWrites = 2
	}
	out := w.NewObjectWriter(ctx, options)
	defer out.Close()
	data := buffers.Get().(*[bufferSize]byte)
	defer buffers.Put(data)
	n, err := io.CopyBuffer(progressWriter{ctx, out}, content, data[:])
	if err != nil {
		return object.EmptyID, 0, err
	}
	id, err := out.Result()
	return id, n, err
}

// progressWriter reports each write as progress.
type progressWriter struct {
	ctx context.Context
	to  io.Writer
}

// Write implements [io.Writer].
func (w progressWriter) Write(data []byte) (int, error) {
	advanceMeter(w.ctx, len(data))
	return w.to.Write(data)
}

// read passes the item's content to consume in chunks. Damaged content fails Kopia's integrity check.
func (it *item) read(ctx context.Context, r repo.Repository, consume func(data []byte, offset int64) error) error {
	id, err := object.ParseID(it.Object)
	if err != nil {
		return err
	}
	in, err := r.OpenObject(ctx, id)
	if err != nil {
		return err
	}
	defer in.Close()
	data := buffers.Get().(*[bufferSize]byte)
	defer buffers.Put(data)
	for at := int64(0); at < it.Entry.Size; at += bufferSize {
		part := data[:min(bufferSize, it.Entry.Size-at)]
		if _, err := io.ReadFull(in, part); err != nil {
			return err
		}
		advanceMeter(ctx, len(part))
		if err := errors.Join(consume(part, at), ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

func readListing(ctx context.Context, r repo.Repository, root *snapshot.DirEntry) ([]packedItem, error) {
	file, err := snapshotfs.DirectoryEntry(r, root.ObjectID, nil).Child(ctx, listingFile)
	if err != nil {
		return nil, err
	}
	in, err := r.OpenObject(ctx, file.(object.HasObjectID).ObjectID())
	if err != nil {
		return nil, err
	}
	defer in.Close()
	return decodeListing(in)
}

func decodeListing(in io.Reader) (items []packedItem, err error) {
	decoder := gob.NewDecoder(bufio.NewReader(in))
	for {
		var it item
		switch err := decoder.Decode(&it); {
		case err == io.EOF: //nolint:errorlint // a wrapped EOF is a broken connection
			return items, nil
		case err != nil:
			return nil, err
		case it.Entry.Size < 0:
			return nil, fmt.Errorf("the backup's listing is damaged: file %q has size %d", it.Entry.Path, it.Entry.Size)
		}
		items = append(items, packedItem{entry: it.Entry.Pack(), object: it.Object})
	}
}

// writeRoot writes the listing and the directory tree, and returns the snapshot's root, which contains both.
func writeRoot(ctx context.Context, w repo.RepositoryWriter, items []packedItem) (*snapshot.DirEntry, error) {
	listing, out := io.Pipe()
	defer listing.Close()
	go func() {
		var err error
		encoder := gob.NewEncoder(out)
		for i := 0; i < len(items) && err == nil; i++ {
			err = encoder.Encode(items[i].unpack())
		}
		out.CloseWithError(err)
	}()
	id, size, err := writeObject(ctx, w, listing, 0)
	if err != nil {
		return nil, err
	}
	data, err := writeDirs(ctx, w, items)
	if err != nil {
		return nil, err
	}
	data.Name = dataDir
	root := &snapshot.DirEntry{Name: "volume", Permissions: 0o700, ModTime: data.ModTime}
	return root, writeDir(ctx, w, root, []*snapshot.DirEntry{
		data, {Name: listingFile, Type: snapshot.EntryTypeFile, Permissions: 0o600, FileSize: size, ModTime: data.ModTime, ObjectID: id},
	})
}

// writeDirs writes the items as Kopia directories and returns the topmost. Kopia garbage-collects objects that no
// directory refers to.
func writeDirs(ctx context.Context, w repo.RepositoryWriter, items []packedItem) (entry *snapshot.DirEntry, err error) {
	objects := map[tree.PackedPath]string{}       // Kopia object IDs, by path
	children := map[string][]*snapshot.DirEntry{} // by the directory's path
	for _, it := range items {
		if it.object != "" {
			objects[it.entry.Path] = it.object
		}
	}
	// In reverse order, a directory follows its contents, and the root comes last.
	for _, it := range slices.Backward(items) {
		e := it.entry.Unpack()
		entry = &snapshot.DirEntry{
			Name:        strings.Clone(path.Base(e.Path)), // a substring would keep the whole path in memory
			Permissions: snapshot.Permissions(e.Mode & 0o777), FileSize: e.Size,
			ModTime: fs.UTCTimestamp(e.Modified), UserID: e.UID, GroupID: e.GID,
		}
		if !utf8.ValidString(entry.Name) { // JSON could encode two such names identically
			entry.Name = strconv.QuoteToASCII(entry.Name)
		}
		switch e.Type() {
		case unix.S_IFREG:
			entry.Type = snapshot.EntryTypeFile
			entry.ObjectID, err = object.ParseID(it.object + objects[it.entry.SameAs]) // a hard link has no object, and shares its target's
		case unix.S_IFLNK:
			entry.Type = snapshot.EntryTypeSymlink
			entry.ObjectID, entry.FileSize, err = writeObject(ctx, w, strings.NewReader(e.Target), 0)
		case unix.S_IFDIR:
			err = writeDir(ctx, w, entry, children[e.Path])
			delete(children, e.Path)
		default:
			continue
		}
		if err != nil {
			return nil, err
		}
		children[path.Dir(e.Path)] = append(children[path.Dir(e.Path)], entry)
	}
	return entry, nil
}

func writeDir(ctx context.Context, w repo.RepositoryWriter, dir *snapshot.DirEntry, children []*snapshot.DirEntry) (err error) {
	var b snapshotfs.DirManifestBuilder
	for _, e := range children {
		b.AddEntry(e)
	}
	m := b.Build(dir.ModTime, "") // no "incomplete" reason
	dir.Type, dir.DirSummary = snapshot.EntryTypeDirectory, m.Summary
	dir.ObjectID, err = snapshotfs.WriteDirManifest(ctx, w, dir.Name, m, compressor)
	return err
}
