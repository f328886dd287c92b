package feed

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/messages"
)

// A checkpoint file is checkpointMagic followed by frames: a messages.FeedCheckpoint, the
// messages.FeedParts of a base (a full snapshot), and those of later updates, with Secrets encrypted.
// A frame's header holds its length, the length's complement and its CRC-32C, 4 bytes each.
// Overwriting the first byte with invalidatedByte invalidates the file.
const (
	checkpointMagic = "troupe feed checkpoint 1\n"
	invalidatedByte = '-'
	frameHeaderSize = 12
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var errCorrupt = errors.New("damaged")

// checkpoint persists a worker node's replica, so that the node can restart without a server. An agent
// crash loses nothing. A host crash preserves all fsynced updates and a prefix of the rest.
type checkpoint struct {
	log           *slog.Logger
	path          string
	cluster, node string
	file          file   // nil if there is no valid file
	size          int64  // bytes up to the end of the last complete update
	baseSize      int64  // bytes up to the end of the base
	lastSeq       uint64 // last sequence number written; lags when bookmarks are skipped

	failing     bool      // a write failed, so the file must be rewritten
	lastRewrite time.Time // including failed attempts
	lastWrite   time.Time
}

// file is the subset of [os.File] that a checkpoint uses.
type file interface {
	io.Writer
	io.WriterAt
	io.Seeker
	io.Closer
	Truncate(size int64) error
	Sync() error
}

// load reads the file and truncates a torn final write, as left by a host crash. It fails if the file
// is missing (os.ErrNotExist), corrupt (errCorrupt) or another node's. The replica is then empty, but
// has the last position that could be read.
func (c *checkpoint) load(empty replica) (r replica, truncated bool, err error) {
	c.removeTempFiles()
	f, err := os.OpenFile(c.path, os.O_RDWR, 0)
	if err != nil {
		return empty, false, err
	}
	r, err = c.read(f, empty)
	if err == nil {
		var info os.FileInfo
		info, err = f.Stat()
		if err == nil && info.Size() > c.size {
			truncated = true
			err = f.Truncate(c.size)
		}
	}
	if err == nil {
		_, err = f.Seek(c.size, io.SeekStart)
	}
	if err != nil {
		err = fmt.Errorf("read checkpoint %s: %w", c.path, errors.Join(err, f.Close()))
		return replica{state: empty.state, at: r.at}, false, err
	}
	preallocate(f, c.size)
	c.file, c.lastSeq = f, r.at.Seq
	return r, truncated, nil
}

// read replays all complete updates and sets c.size. On error it returns the replica so far.
func (c *checkpoint) read(from io.Reader, empty replica) (replica, error) {
	r := empty
	frames := &frameReader{from: bufio.NewReaderSize(from, 256<<10)}
	if err := frames.readMagic(); err != nil {
		return r, err
	}
	data, err := frames.next()
	if err != nil {
		return r, fmt.Errorf("%w: missing header: %w", errCorrupt, err)
	}
	var header messages.FeedCheckpoint
	if err := proto.Unmarshal(data, &header); err != nil {
		return r, fmt.Errorf("%w: %w", errCorrupt, err)
	}
	if header.GetCluster() != c.cluster || header.GetNode() != c.node {
		return r, fmt.Errorf("it belongs to node %q in cluster %q, but this is node %q in cluster %q: use another data directory, or remove the file",
			header.GetNode(), header.GetCluster(), c.node, c.cluster)
	}
	parts := partAssembler{encrypt: alreadyEncrypted}
	for {
		data, err := frames.next()
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			if r.viewVersion == 0 { // no complete base was read
				return r, fmt.Errorf("%w: truncated", errCorrupt)
			}
			return r, nil
		}
		if err != nil {
			return r, fmt.Errorf("%w: %w", errCorrupt, err)
		}
		var part messages.FeedPart
		if err := proto.Unmarshal(data, &part); err != nil {
			return r, fmt.Errorf("%w: %w", errCorrupt, err)
		}
		u, err := parts.add(&part)
		if err != nil {
			return r, fmt.Errorf("%w: %w", errCorrupt, err)
		}
		if u == nil {
			continue // the update has more parts
		}
		isFirst := r.viewVersion == 0
		if u.base != isFirst { // the first update, and only that, must be a base
			return r, fmt.Errorf("%w: expected exactly one base snapshot", errCorrupt)
		}
		if r, err = r.apply(u); err != nil {
			return r, fmt.Errorf("%w: %w", errCorrupt, err)
		}
		c.size = frames.offset
		if u.base {
			c.baseSize = c.size
		}
	}
}

func alreadyEncrypted(_ api.Key, value []byte) []byte { return value }

// A bookmark is an update without changes, which only advances the position.

const (
	// bookmarkWriteInterval limits how often a position without changes is written. Writing it spares an
	// idle node a new base after a restart.
	bookmarkWriteInterval = 10 * time.Second
	// rewriteRetryInterval is the delay between rewrites while writes fail.
	rewriteRetryInterval = 5 * time.Second
	// The file is compacted once its updates exceed both minCompactBytes and half the base's size.
	minCompactBytes = 1 << 20
	// preallocBytes is reserved for appending on a full disk, where a rewrite would fail.
	preallocBytes = 4 * minCompactBytes
)

// preallocate reserves space after size bytes of f, unless some is left. It is best effort.
func preallocate(f *os.File, size int64) {
	const block = 4096
	var stat unix.Stat_t
	// stat.Blocks counts units of 512 bytes.
	if unix.Fstat(int(f.Fd()), &stat) == nil && stat.Blocks*512 <= size+2*block {
		_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, size, preallocBytes)
	}
}

// save persists u, which turned the replica at position before into next. On error the node must not
// apply u, because a restart would undo it.
//
// Bases and changes to pods or the epoch are fsynced: after a crash, a node must neither restart a pod
// that it stopped nor follow a deposed leader. Other changes (Services, Nodes, ConfigMaps, Secrets)
// are not, since losing them is the same as receiving them late.
//
// A full disk must not prevent stopping pods, which may free space. The file is invalidated instead,
// and a restarted agent then waits for a server.
func (c *checkpoint) save(before Position, u *update, next replica, now time.Time) error {
	changesPods := slices.ContainsFunc(u.changes, func(p journal.Placed) bool {
		return p.Key.Resource == podResource
	})
	mustSync := u.base || u.to.Epoch != before.Epoch || changesPods
	bookmark := !mustSync && len(u.changes) == 0
	if bookmark && now.Sub(c.lastWrite) < bookmarkWriteInterval && !c.failing {
		return nil
	}
	updateBytes := c.size - c.baseSize
	compactAbove := max(minCompactBytes, c.baseSize/2)
	full := updateBytes > compactAbove
	var err error
	// Compaction prefers to wait for a bookmark, which shows that the feed is idle.
	compactionDue := full && (bookmark || updateBytes > 4*compactAbove)
	retryDue := c.failing && now.Sub(c.lastRewrite) >= rewriteRetryInterval
	switch {
	case u.base, compactionDue, retryDue:
		c.lastRewrite, c.lastWrite = now, now
		err = c.rewrite(next)
	case c.failing:
		err = errFailing
	default:
		c.lastWrite = now
		err = c.append(u, mustSync)
	}
	if err == nil {
		if c.failing {
			c.log.Info("the feed checkpoint is writable again", slog.String("path", c.path))
		}
		c.failing = false
		return nil
	}
	if !c.failing {
		c.log.Warn("cannot write the feed checkpoint; until this is fixed, the node starts no pods if it restarts while no server is reachable",
			slog.String("path", c.path), slog.Any("error", err))
	}
	c.failing = true
	if !mustSync {
		return nil // the file is stale, but safe to start from
	}
	if err := c.invalidate(); err != nil {
		return fmt.Errorf("cannot write or invalidate checkpoint %s: %w", c.path, err)
	}
	return nil
}

var errFailing = errors.New("a recent write failed")

// rewrite atomically replaces the file with a base of r.
func (c *checkpoint) rewrite(r replica) (err error) {
	dir := filepath.Dir(c.path)
	f, err := os.CreateTemp(dir, c.tempPrefix()) // 0600
	if err != nil {
		return err
	}
	defer func() {
		if c.file != f { // after the rename, f must stay open so that it can be invalidated
			err = errors.Join(err, f.Close(), os.Remove(f.Name()))
		}
	}()
	w := bufio.NewWriterSize(f, 256<<10)
	frames := frameWriter{to: w}
	if _, err := io.WriteString(w, checkpointMagic); err != nil {
		return err
	}
	if err := frames.write(&messages.FeedCheckpoint{Cluster: c.cluster, Node: c.node}); err != nil {
		return err
	}
	objects := func(yield func([]byte, error) bool) {
		for record := range r.state.All() {
			if !yield(encodeChange(0, record.Key, record, record.Value, tracing.Context{})) {
				return
			}
		}
	}
	last := withPosition(r.at, &messages.FeedPart{Base: true, View: r.viewVersion})
	if err := sendInParts(objects, last, func(p *messages.FeedPart) error { return frames.write(p) }); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	preallocate(f, int64(len(checkpointMagic))+frames.size)
	if err := f.Sync(); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), c.path); err != nil {
		return err
	}
	if err = syncDir(dir); err != nil {
		err = errors.Join(err, c.invalidate()) // a host crash could bring the previous file back
	}
	c.closeFile()
	c.file = f
	c.size = int64(len(checkpointMagic)) + frames.size
	c.baseSize = c.size
	c.lastSeq = r.at.Seq
	return err
}

// syncDir is a variable so that tests can make it fail.
var syncDir = atomicfile.SyncDir

func (c *checkpoint) tempPrefix() string { return filepath.Base(c.path) + ".new-" }

// removeTempFiles deletes the files of rewrites that a crash interrupted. It is best effort.
func (c *checkpoint) removeTempFiles() {
	dir := filepath.Dir(c.path)
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), c.tempPrefix()) {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}

// append adds u to the file, and fsyncs if sync is set.
func (c *checkpoint) append(u *update, sync bool) error {
	if c.file == nil {
		return errors.New("no checkpoint is open for writing")
	}
	var buf bytes.Buffer
	frames := frameWriter{to: &buf}
	changes := func(yield func([]byte, error) bool) {
		for _, p := range u.changes {
			var r *journal.Record
			if p.Value != nil {
				r = &journal.Record{Seq: p.Seq, Index: p.Index}
			}
			if !yield(encodeChange(p.At, p.Key, r, p.Value, tracing.Context{})) {
				return
			}
		}
	}
	err := sendInParts(changes, withPosition(u.to, &messages.FeedPart{After: c.lastSeq}), func(p *messages.FeedPart) error { return frames.write(p) })
	if err != nil {
		return err
	}
	_, err = c.file.Write(buf.Bytes())
	if err == nil && sync {
		err = c.file.Sync()
	}
	if err != nil {
		// Remove the partial write, so that it cannot precede later frames.
		_, seek := c.file.Seek(c.size, io.SeekStart)
		err = errors.Join(err, seek, c.file.Truncate(c.size))
		return err
	}
	c.size += int64(buf.Len())
	c.lastSeq = u.to.Seq
	return nil
}

// invalidate marks the file unusable. It writes in place, which works on a full disk.
func (c *checkpoint) invalidate() error {
	if c.file == nil {
		return nil
	}
	if _, err := c.file.WriteAt([]byte{invalidatedByte}, 0); err != nil {
		return err
	}
	err := c.file.Sync()
	if err == nil {
		c.closeFile()
	}
	return err
}

func (c *checkpoint) closeFile() {
	if c.file != nil {
		_ = c.file.Close() // updates that must be durable are already synced
		c.file = nil
	}
}

func withPosition(at Position, p *messages.FeedPart) *messages.FeedPart {
	p.Incarnation, p.Term, p.Sequence = at.Incarnation, at.Term, at.Seq
	return p
}

type frameWriter struct {
	to   io.Writer
	buf  []byte
	size int64
}

func (w *frameWriter) write(m proto.Message) error {
	var err error
	header := append(w.buf[:0], make([]byte, frameHeaderSize)...) // filled in below
	w.buf, err = proto.MarshalOptions{}.MarshalAppend(header, m)
	if err != nil {
		return err
	}
	data := w.buf[frameHeaderSize:]
	binary.LittleEndian.PutUint32(w.buf, uint32(len(data)))
	binary.LittleEndian.PutUint32(w.buf[4:], ^uint32(len(data)))
	binary.LittleEndian.PutUint32(w.buf[8:], crc32.Checksum(data, castagnoli))
	w.size += int64(len(w.buf))
	_, err = w.to.Write(w.buf)
	return err
}

// frameReader reads frames. It distinguishes a torn final write (io.ErrUnexpectedEOF) from corruption.
type frameReader struct {
	from   *bufio.Reader
	offset int64
}

func (r *frameReader) readMagic() error {
	magic := make([]byte, len(checkpointMagic))
	if _, err := io.ReadFull(r.from, magic); err != nil {
		return fmt.Errorf("%w: %w", errCorrupt, err)
	}
	r.offset = int64(len(magic))
	if magic[0] == invalidatedByte && string(magic[1:]) == checkpointMagic[1:] {
		return fmt.Errorf("%w: invalidated because a later update could not be written", errCorrupt)
	}
	if string(magic) != checkpointMagic {
		return fmt.Errorf("%w: unexpected header %q: not a checkpoint, or written by a newer agent", errCorrupt, magic)
	}
	return nil
}

func (r *frameReader) next() ([]byte, error) {
	var head [frameHeaderSize]byte
	if _, err := io.ReadFull(r.from, head[:]); err != nil {
		return nil, err
	}
	length := binary.LittleEndian.Uint32(head[:])
	switch {
	case head == [frameHeaderSize]byte{}:
		return nil, r.checkZeroTail(errors.New("empty frame"))
	case binary.LittleEndian.Uint32(head[4:]) != ^length || length > messageLimit+frameHeaderSize:
		return nil, errors.New("invalid frame length")
	}
	// The length is untrusted, so allocate only as data is read.
	var data bytes.Buffer
	if _, err := io.CopyN(&data, r.from, int64(length)); err != nil {
		return nil, unexpectedEOF(err)
	}
	if crc32.Checksum(data.Bytes(), castagnoli) != binary.LittleEndian.Uint32(head[8:]) {
		err := errors.New("frame checksum mismatch")
		if _, peekErr := r.from.Peek(1); errors.Is(peekErr, io.EOF) { // the last frame, so a torn write
			return nil, fmt.Errorf("%w: %w", io.ErrUnexpectedEOF, err)
		}
		return nil, err
	}
	r.offset += frameHeaderSize + int64(length)
	return data.Bytes(), nil
}

// checkZeroTail returns io.ErrUnexpectedEOF if only zeros remain, as when a file's size reached the
// disk before its data. Otherwise it returns err.
func (r *frameReader) checkZeroTail(err error) error {
	for {
		switch b, readErr := r.from.ReadByte(); {
		case errors.Is(readErr, io.EOF):
			return io.ErrUnexpectedEOF
		case readErr != nil:
			return readErr
		case b != 0:
			return err
		}
	}
}

func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
