package raftlog

import (
	"bufio"
	"errors"
	"fmt"
	"hash"
	"hash/crc64"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/checkedjson"
)

// snapshotStore keeps raft's snapshots as raft's own store does, which reads them,
// but writes each into room that was taken before: without the next snapshot the
// log grows, and on a full disk nobody else would make room for it. A snapshot
// that is no longer needed leaves its room to the next.
type snapshotStore struct {
	*raft.FileSnapshotStore
	dir   string // of the snapshots
	spare string // the directory that becomes the next one
	log   *slog.Logger

	mu      sync.Mutex
	writing int            // snapshots, each of which leaves a spare directory
	room    int64          // of the next ones; 0: not known
	reading map[string]int // how many read a snapshot, which is not written over then
}

const (
	snapshotsDir  = "snapshots" // names as raft's own store has them
	unfinished    = ".tmp"
	stateFile     = "state.bin"
	headFile      = "meta.json"
	snapshotsKept = 2
	headRoom      = 4096 // far more than a head needs
)

// openSnapshots opens those in the journal's directory.
func openSnapshots(dir string, log *slog.Logger) (*snapshotStore, error) {
	s := &snapshotStore{
		dir: filepath.Join(dir, snapshotsDir), spare: filepath.Join(dir, "snapshot.spare"), log: log, reading: map[string]int{},
	}
	left, err := filepath.Glob(filepath.Join(s.dir, "*"+unfinished)) // by a crash
	if err != nil {
		return nil, err
	}
	for _, name := range left {
		if err := s.reuse(name); err != nil {
			return nil, err
		}
	}
	if s.FileSnapshotStore, err = raft.NewFileSnapshotStoreWithLogger(dir, math.MaxInt, raftLogger(log)); err != nil {
		return nil, err
	}
	return s, s.reap()
}

// prepare gets room for a snapshot of that size, if it has not as much yet.
func (s *snapshotStore) prepare(size int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.writing > 0 || s.room >= size {
		return nil
	}
	all, err := s.List()
	if err != nil {
		return err
	}
	if _, err = os.Stat(s.spare); errors.Is(err, fs.ErrNotExist) {
		// It is the spare one once it has its room: an empty one is worth less than an
		// old snapshot.
		begun := s.spare + ".new"
		if err = os.MkdirAll(begun, 0o755); err == nil {
			err = reserveAll(begun, size)
		}
		if err == nil {
			err = os.Rename(begun, s.spare)
		}
	} else if err == nil {
		err = reserveAll(s.spare, size)
	}
	for _, old := range all { // each becomes the spare one in its turn
		err = errors.Join(err, reserveAll(filepath.Join(s.dir, old.ID), size))
	}
	if err == nil {
		s.room = size
	}
	return err
}

// reserveAll gets the room of a snapshot of that size.
func reserveAll(dir string, size int64) error {
	return errors.Join(reserve(filepath.Join(dir, headFile), headRoom), reserve(filepath.Join(dir, stateFile), size))
}

// reserve gets a file size bytes of the disk, whatever it holds.
func reserve(name string, size int64) error {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	var has unix.Stat_t
	err = unix.Fstat(int(f.Fd()), &has)
	// From what it has on: where that fails, a tmpfs takes back all of the range. One
	// block of it may be the file system's own.
	const block = 4096
	if from := has.Blocks * 512 / block * block; err == nil && from < size {
		from = max(from-block, 0)
		err = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, from, size-from)
	}
	if errors.Is(err, unix.EOPNOTSUPP) {
		err = nil // such a file system promises nothing
	}
	if err != nil {
		err = fmt.Errorf("allocate %d bytes for %s: %w", size, name, err)
	}
	return errors.Join(err, f.Close())
}

// reuse makes a snapshot that is not needed the spare one, or removes it.
func (s *snapshotStore) reuse(dir string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := os.Stat(s.spare); !errors.Is(err, fs.ErrNotExist) || s.reading[filepath.Base(dir)] > 0 {
		return os.RemoveAll(dir)
	}
	s.room = 0 // prepare sees to what is missing
	return os.Rename(dir, s.spare)
}

// reap lets go of all but the newest snapshots.
func (s *snapshotStore) reap() error {
	all, err := s.List()
	if err != nil {
		return err
	}
	for _, old := range all[min(snapshotsKept, len(all)):] {
		if err := s.reuse(filepath.Join(s.dir, old.ID)); err != nil {
			return err
		}
	}
	return nil
}

// take makes the spare directory the one of a snapshot that begins.
func (s *snapshotStore) take(dir string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.room = 0
	err := os.Rename(s.spare, dir)
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	all, err := s.List()
	if err != nil {
		return err
	}
	if len(all) < snapshotsKept || s.reading[all[len(all)-1].ID] > 0 {
		return os.Mkdir(dir, 0o755)
	}
	return os.Rename(filepath.Join(s.dir, all[len(all)-1].ID), dir) // the newest is enough meanwhile
}

// Open implements [raft.SnapshotStore]. Another server may take long to get a
// snapshot, while there are newer ones.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	count := func(n int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.reading[id] += n; s.reading[id] == 0 {
			delete(s.reading, id)
		}
	}
	count(1)
	meta, file, err := s.FileSnapshotStore.Open(id)
	if err != nil {
		count(-1)
		return nil, nil, err
	}
	return meta, snapshotReader{file, sync.OnceFunc(func() { count(-1) })}, nil
}

type snapshotReader struct {
	io.ReadCloser
	done func()
}

// Close implements [io.Closer].
func (r snapshotReader) Close() error {
	defer r.done()
	return r.ReadCloser.Close()
}

// Create implements [raft.SnapshotStore].
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration, configured uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	if version != 1 {
		return nil, fmt.Errorf("cannot write a snapshot of version %d", version)
	}
	id := fmt.Sprintf("%d-%d-%d", term, index, time.Now().UnixMilli())
	k := &snapshotSink{store: s, dir: filepath.Join(s.dir, id+unfinished), sum: crc64.New(crc64.MakeTable(crc64.ECMA))}
	k.head.SnapshotMeta = raft.SnapshotMeta{
		Version: version, ID: id, Index: index, Term: term, Configuration: configuration, ConfigurationIndex: configured,
	}
	if err := s.take(k.dir); err != nil {
		return nil, err
	}
	var err error
	if k.state, err = os.OpenFile(filepath.Join(k.dir, stateFile), os.O_RDWR|os.O_CREATE, 0o644); err != nil {
		return nil, errors.Join(err, s.reuse(k.dir))
	}
	k.out = bufio.NewWriterSize(io.MultiWriter(k.state, k.sum), 64<<10)
	s.write(1)
	return k, nil
}

// write counts the snapshots that are being written.
func (s *snapshotStore) write(more int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writing += more
}

// snapshotSink is a snapshot that is being written.
type snapshotSink struct {
	store *snapshotStore
	dir   string
	head  head
	state *os.File
	sum   hash.Hash64
	out   *bufio.Writer
	done  bool
}

// head is what raft's own store expects beside a snapshot.
type head struct {
	raft.SnapshotMeta
	CRC []byte
}

// ID implements [raft.SnapshotSink].
func (k *snapshotSink) ID() string { return k.head.ID }

// Write implements [raft.SnapshotSink].
func (k *snapshotSink) Write(b []byte) (int, error) {
	n, err := k.out.Write(b)
	k.head.Size += int64(n)
	return n, err
}

// Close implements [raft.SnapshotSink]: the snapshot is there, whole.
func (k *snapshotSink) Close() error {
	if k.done {
		return nil
	}
	err := k.finish()
	if err != nil {
		return errors.Join(fmt.Errorf("write snapshot %s: %w", k.head.ID, err), k.Cancel())
	}
	k.done = true
	defer k.store.write(-1)
	if err := errors.Join(k.state.Close(), k.store.reap()); err != nil {
		k.store.log.Warn("journal: cannot remove an old snapshot", "error", err)
	}
	return nil
}

func (k *snapshotSink) finish() error {
	if err := k.out.Flush(); err != nil {
		return err
	}
	if err := settle(k.state, k.head.Size); err != nil {
		return err
	}
	k.head.CRC = k.sum.Sum(nil)
	text, err := checkedjson.Marshal(k.head)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(k.dir, headFile), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(text, 0); err == nil {
		err = settle(f, int64(len(text)))
	}
	if err := errors.Join(err, f.Close(), syncDir(k.dir)); err != nil {
		return err
	}
	if err := os.Rename(k.dir, strings.TrimSuffix(k.dir, unfinished)); err != nil {
		return err
	}
	return syncDir(k.store.dir)
}

// settle brings f to the disk with that size. What a longer one held before goes,
// its room stays.
func settle(f *os.File, size int64) error {
	info, err := f.Stat()
	if err == nil && info.Size() > size {
		if err = f.Truncate(size); err == nil {
			_ = reserve(f.Name(), info.Size()) // if nobody was quicker
		}
	}
	return errors.Join(err, f.Sync())
}

// Cancel implements [raft.SnapshotSink].
func (k *snapshotSink) Cancel() error {
	if k.done {
		return nil
	}
	k.done = true
	defer k.store.write(-1)
	return errors.Join(k.state.Close(), k.store.reuse(k.dir))
}
