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
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/messages"
)

// A checkpoint is this line, which names its version, then frames: a
// messages.FeedCheckpoint, the messages.FeedParts of a base, and those of the
// updates since, as they came but with secrets sealed. In front of a frame stand
// its length, the complement of that, and the CRC-32C of the frame, 4 bytes each.
// The first byte alone is different when the file is void.
const (
	checkpointMagic = "troupe feed checkpoint 1\n"
	voidMark        = '-'
	frameHead       = 12
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// errDamaged says that a checkpoint is of no use.
var errDamaged = errors.New("damaged")

// checkpoint is the file in which a machine keeps its feed. After a crash of the
// agent it has everything that was appended; after one of the machine everything
// that was synced, and of the rest a beginning.
type checkpoint struct {
	log           *slog.Logger
	path          string
	cluster, node string
	file          file   // nil: there is none that is worth anything
	size          int64  // of what is whole
	base          int64  // of that, what is not updates
	upTo          uint64 // the number that the next update builds on: marks are left out

	failing bool      // what is there lacks what came since: it must be made anew
	tried   time.Time // when that was tried last
	marked  time.Time // when a mark was written last
}

// file is what of an [os.File] a checkpoint needs.
type file interface {
	io.Writer
	io.WriterAt
	io.Seeker
	io.Closer
	Truncate(size int64) error
	Sync() error
}

// load reads the file. An error wraps os.ErrNotExist or
// errDamaged, or says that the file is another machine's: then the replica holds
// nothing, but knows how far it had come at least. cut says that what was written
// last is not whole, as after a crash of the machine.
func (c *checkpoint) load(empty replica) (r replica, cut bool, err error) {
	f, err := os.OpenFile(c.path, os.O_RDWR, 0)
	if err != nil {
		return empty, false, err
	}
	r, err = c.read(f, empty)
	if err == nil {
		var info os.FileInfo
		if info, err = f.Stat(); err == nil && info.Size() > c.size {
			cut, err = true, f.Truncate(c.size)
		}
	}
	if err == nil {
		_, err = f.Seek(c.size, io.SeekStart)
	}
	if err != nil {
		err = fmt.Errorf("read checkpoint %s: %w", c.path, errors.Join(err, f.Close()))
		return replica{state: empty.state, at: r.at}, false, err
	}
	stock(f, c.size)
	c.file, c.upTo = f, r.at.Seq
	return r, cut, nil
}

// read takes what is whole, up to c.size. The replica is good for as far as it
// got, also with an error.
func (c *checkpoint) read(from io.Reader, empty replica) (replica, error) {
	r := empty
	frames := &frameReader{from: bufio.NewReaderSize(from, 256<<10)}
	if err := frames.begin(); err != nil {
		return r, err
	}
	data, err := frames.next()
	if err != nil {
		return r, fmt.Errorf("%w: missing header: %w", errDamaged, err)
	}
	var header messages.FeedCheckpoint
	if err := proto.Unmarshal(data, &header); err != nil {
		return r, fmt.Errorf("%w: %w", errDamaged, err)
	}
	if header.GetCluster() != c.cluster || header.GetNode() != c.node {
		return r, fmt.Errorf("it belongs to node %q in cluster %q, but this is node %q in cluster %q: use another data directory, or remove the file",
			header.GetNode(), header.GetCluster(), c.node, c.cluster)
	}
	parts := assembly{seal: asIs}
	for {
		data, err := frames.next()
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			if r.view == 0 {
				return r, fmt.Errorf("%w: truncated", errDamaged)
			}
			return r, nil
		}
		if err != nil {
			return r, fmt.Errorf("%w: %w", errDamaged, err)
		}
		var part messages.FeedPart
		if err := proto.Unmarshal(data, &part); err != nil {
			return r, fmt.Errorf("%w: %w", errDamaged, err)
		}
		u, err := parts.add(&part)
		if err != nil {
			return r, fmt.Errorf("%w: %w", errDamaged, err)
		}
		if u == nil {
			continue
		}
		if u.base != (r.view == 0) {
			return r, fmt.Errorf("%w: expected exactly one base snapshot", errDamaged)
		}
		if r, err = r.take(u); err != nil {
			return r, fmt.Errorf("%w: %w", errDamaged, err)
		}
		if c.size = frames.at; u.base {
			c.base = c.size
		}
	}
}

// asIs keeps a value of the file, which is sealed already.
func asIs(_ api.Key, value []byte) []byte { return value }

const (
	// markEvery is how often the file says how far the machine is without changes.
	// It saves a base after a long time in which nothing concerned the machine.
	markEvery = 10 * time.Second
	// rewriteEvery is how often the file is made anew at most.
	rewriteEvery = 5 * time.Second
	// updatesLeast is how many bytes of updates stand behind a base at least before
	// it is made anew; it must be half of the base's, too.
	updatesLeast = 1 << 20
	// ahead is the room that the file has for updates on a full disk: a new file
	// could not be made there.
	ahead = 4 * updatesLeast
)

// stock gets that room behind size bytes of f, if it has none. Without it the file
// grows as it is written to.
func stock(f *os.File, size int64) {
	const block = 4096
	var has unix.Stat_t
	if unix.Fstat(int(f.Fd()), &has) == nil && has.Blocks*512 <= size+2*block {
		_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, size, ahead)
	}
}

// keep writes what u made of a replica at before. An error means that the
// machine must not obey u: it would forget it.
//
// What binds the machine is on the disk when keep returns: its pods and the
// epoch, because a machine that has stopped a pod must not start it again, nor
// obey a leader whom it knows to be deposed. After a crash it may lack the rest
// (services, other machines, what pods refer to), as it may before it hears of
// it; so that costs no sync.
//
// A disk that takes nothing more must not keep a machine from stopping pods,
// which may make room: the file is made void instead, and an agent that starts
// then waits for a server.
func (c *checkpoint) keep(before Position, u *update, next replica, now time.Time) error {
	binds := u.base || u.to.Epoch != before.Epoch || slices.ContainsFunc(u.changes, func(p journal.Placed) bool {
		return p.Key.Resource == podResource
	})
	mark := !binds && len(u.changes) == 0
	if mark && now.Sub(c.marked) < markEvery && !c.failing {
		return nil
	}
	updates := c.size - c.base
	full := updates > max(updatesLeast, c.base/2)
	var err error
	switch {
	case u.base, full && (mark || updates > 4*max(updatesLeast, c.base/2)), c.failing && now.Sub(c.tried) >= rewriteEvery:
		// Between two bases this waits for a quiet moment: that is when marks come.
		c.tried, c.marked = now, now
		err = c.rewrite(next)
	case c.failing:
		err = errFailing
	default:
		c.marked = now
		err = c.append(u, binds)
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
	if !binds {
		return nil // what is there is older, but not wrong
	}
	if err := c.void(); err != nil {
		return fmt.Errorf("cannot write or invalidate checkpoint %s: %w", c.path, err)
	}
	return nil
}

var errFailing = errors.New("a recent write failed")

// rewrite makes the file anew with all of r in it.
func (c *checkpoint) rewrite(r replica) (err error) {
	dir := filepath.Dir(c.path)
	f, err := os.CreateTemp(dir, filepath.Base(c.path)+".new-*") // 0600
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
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
	held := func(yield func([]byte, error) bool) {
		for _, resource := range fed {
			for _, record := range r.state.List(resource, "") {
				if !yield(encodeChange(0, record.Key, record, record.Value, tracing.Context{})) {
					return
				}
			}
		}
	}
	last := positioned(r.at, &messages.FeedPart{Base: true, View: r.view})
	if err := split(held, last, func(p *messages.FeedPart) error { return frames.write(p) }); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	stock(f, int64(len(checkpointMagic))+frames.size)
	if err := f.Sync(); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), c.path); err != nil {
		return err
	}
	c.closeFile()
	c.file, c.size = f, int64(len(checkpointMagic))+frames.size
	c.base, c.upTo = c.size, r.at.Seq
	d, err := os.Open(dir)
	if err != nil {
		return nil //nolint:nilerr // the file itself is whole
	}
	return errors.Join(d.Sync(), d.Close())
}

// append writes u behind what is there, and on to the disk if it must be synced.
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
	err := split(changes, positioned(u.to, &messages.FeedPart{After: c.upTo}), func(p *messages.FeedPart) error { return frames.write(p) })
	if err != nil {
		return err
	}
	if _, err = c.file.Write(buf.Bytes()); err == nil && sync {
		err = c.file.Sync()
	}
	if err != nil {
		// What did not get there must not stand before what will.
		_, seek := c.file.Seek(c.size, io.SeekStart)
		err = errors.Join(err, seek, c.file.Truncate(c.size))
		return err
	}
	c.size += int64(buf.Len())
	c.upTo = u.to.Seq
	return nil
}

// void makes the file worth nothing, in place, for which a full disk has room.
func (c *checkpoint) void() error {
	if c.file == nil {
		return nil
	}
	if _, err := c.file.WriteAt([]byte{voidMark}, 0); err != nil {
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
		_ = c.file.Close() // what must be on disk was synced
		c.file = nil
	}
}

func positioned(at Position, p *messages.FeedPart) *messages.FeedPart {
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
	if w.buf, err = (proto.MarshalOptions{}).MarshalAppend(append(w.buf[:0], make([]byte, frameHead)...), m); err != nil {
		return err
	}
	data := w.buf[frameHead:]
	binary.LittleEndian.PutUint32(w.buf, uint32(len(data)))
	binary.LittleEndian.PutUint32(w.buf[4:], ^uint32(len(data)))
	binary.LittleEndian.PutUint32(w.buf[8:], crc32.Checksum(data, castagnoli))
	w.size += int64(len(w.buf))
	_, err = w.to.Write(w.buf)
	return err
}

// frameReader reads frames. It tells an end that a crash of the machine may leave
// (io.ErrUnexpectedEOF) from damage.
type frameReader struct {
	from *bufio.Reader
	at   int64
}

func (r *frameReader) begin() error {
	magic := make([]byte, len(checkpointMagic))
	if _, err := io.ReadFull(r.from, magic); err != nil {
		return fmt.Errorf("%w: %w", errDamaged, err)
	}
	r.at = int64(len(magic))
	if magic[0] == voidMark && string(magic[1:]) == checkpointMagic[1:] {
		return fmt.Errorf("%w: invalidated because a later update could not be written", errDamaged)
	}
	if string(magic) != checkpointMagic {
		return fmt.Errorf("%w: unexpected header %q: not a checkpoint, or written by a newer agent", errDamaged, magic)
	}
	return nil
}

func (r *frameReader) next() ([]byte, error) {
	var head [frameHead]byte
	if _, err := io.ReadFull(r.from, head[:]); err != nil {
		return nil, err
	}
	length := binary.LittleEndian.Uint32(head[:])
	switch {
	case head == [frameHead]byte{}:
		return nil, r.nothing(errors.New("empty frame"))
	case binary.LittleEndian.Uint32(head[4:]) != ^length || length > messageLimit+frameHead:
		return nil, errors.New("invalid frame length")
	}
	// The length may lie: memory is taken for what is there.
	var data bytes.Buffer
	if _, err := io.CopyN(&data, r.from, int64(length)); err != nil {
		return nil, unexpected(err)
	}
	if crc32.Checksum(data.Bytes(), castagnoli) != binary.LittleEndian.Uint32(head[8:]) {
		err := errors.New("frame checksum mismatch")
		if _, more := r.from.Peek(1); errors.Is(more, io.EOF) {
			return nil, fmt.Errorf("%w: %w", io.ErrUnexpectedEOF, err)
		}
		return nil, err
	}
	r.at += frameHead + int64(length)
	return data.Bytes(), nil
}

// nothing is the end of a file whose size got to the disk before its content;
// else it is err.
func (r *frameReader) nothing(err error) error {
	for {
		switch b, end := r.from.ReadByte(); {
		case errors.Is(end, io.EOF):
			return io.ErrUnexpectedEOF
		case end != nil:
			return end
		case b != 0:
			return err
		}
	}
}

func unexpected(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
