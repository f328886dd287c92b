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

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/checkedjson"
)

// snapshotStore writes snapshots in the format of raft.FileSnapshotStore, which reads them, but into
// preallocated files. Compacting the log needs a snapshot, so snapshots must succeed on a full disk.
// An obsolete snapshot's files are recycled for the next one.
type snapshotStore struct {
	*raft.FileSnapshotStore
	dir   string // of the snapshots
	spare string // preallocated directory for the next snapshot
	log   *slog.Logger

	mu       sync.Mutex
	writers  int            // snapshots being written; each leaves a spare directory
	reserved int64          // bytes preallocated per snapshot; 0 if unknown
	readers  map[string]int // by snapshot ID; a snapshot with readers is not overwritten
}

const (
	snapshotsDir  = "snapshots" // the names match raft.FileSnapshotStore's
	tmpSuffix     = ".tmp"
	stateFile     = "state.bin"
	metaFile      = "meta.json"
	snapshotsKept = 2
	metaReserve   = 4096 // bytes; far more than metaFile needs
)

// openSnapshots opens the snapshot store in the journal's directory.
func openSnapshots(dir string, log *slog.Logger) (*snapshotStore, error) {
	s := &snapshotStore{
		dir: filepath.Join(dir, snapshotsDir), spare: filepath.Join(dir, "snapshot.spare"), log: log, readers: map[string]int{},
	}
	leftovers, err := filepath.Glob(filepath.Join(s.dir, "*"+tmpSuffix)) // from a crash
	if err != nil {
		return nil, err
	}
	for _, name := range leftovers {
		if err := s.recycle(name); err != nil {
			return nil, err
		}
	}
	const retainAll = math.MaxInt // reap removes the old snapshots instead
	if s.FileSnapshotStore, err = raft.NewFileSnapshotStoreWithLogger(dir, retainAll, raftLogger(log)); err != nil {
		return nil, err
	}
	return s, s.reap()
}

// preallocate ensures that space is reserved for a snapshot of size bytes.
func (s *snapshotStore) preallocate(size int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.writers > 0 || s.reserved >= size {
		return nil
	}
	all, err := s.List()
	if err != nil {
		return err
	}
	if _, err = os.Stat(s.spare); errors.Is(err, fs.ErrNotExist) {
		// Rename only after allocating: takeSpare must not prefer an empty spare to an old snapshot.
		tmp := s.spare + ".new"
		if err = os.MkdirAll(tmp, 0o755); err == nil {
			err = reserveSnapshot(tmp, size)
		}
		if err == nil {
			err = os.Rename(tmp, s.spare)
		}
	} else if err == nil {
		err = reserveSnapshot(s.spare, size)
	}
	for _, old := range all { // each is eventually recycled as the spare
		err = errors.Join(err, reserveSnapshot(filepath.Join(s.dir, old.ID), size))
	}
	if err == nil {
		s.reserved = size
	}
	return err
}

func reserveSnapshot(dir string, size int64) error {
	return errors.Join(reserve(filepath.Join(dir, metaFile), metaReserve), reserve(filepath.Join(dir, stateFile), size))
}

// reserve allocates size bytes for a file without changing its content or length.
func reserve(name string, size int64) error {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	var stat unix.Stat_t
	err = unix.Fstat(int(f.Fd()), &stat)
	// Allocate only the missing part, because tmpfs releases the whole range on failure. One of the
	// counted blocks may be file system metadata.
	const block = 4096
	// stat.Blocks counts 512-byte units. Round down to whole blocks.
	allocated := stat.Blocks * 512 / block * block
	if err == nil && allocated < size {
		from := max(allocated-block, 0)
		err = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, from, size-from)
	}
	if errors.Is(err, unix.EOPNOTSUPP) {
		err = nil // this file system cannot reserve space
	}
	if err != nil {
		err = fmt.Errorf("allocate %d bytes for %s: %w", size, name, err)
	}
	return errors.Join(err, f.Close())
}

// recycle makes an obsolete snapshot the spare. It deletes it if it has readers or a spare exists.
func (s *snapshotStore) recycle(dir string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, err := os.Stat(s.spare)
	needsSpare := errors.Is(err, fs.ErrNotExist)
	if !needsSpare || s.readers[filepath.Base(dir)] > 0 {
		return os.RemoveAll(dir)
	}
	s.reserved = 0 // makes preallocate check again
	return os.Rename(dir, s.spare)
}

// reap recycles all but the newest snapshots.
func (s *snapshotStore) reap() error {
	all, err := s.List() // newest first
	if err != nil {
		return err
	}
	for _, old := range all[min(snapshotsKept, len(all)):] {
		if err := s.recycle(filepath.Join(s.dir, old.ID)); err != nil {
			return err
		}
	}
	return nil
}

// takeSpare creates dir for a new snapshot, from the spare or the oldest snapshot if possible.
func (s *snapshotStore) takeSpare(dir string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reserved = 0
	err := os.Rename(s.spare, dir)
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	all, err := s.List() // newest first
	if err != nil {
		return err
	}
	if len(all) < snapshotsKept || s.readers[all[len(all)-1].ID] > 0 {
		return os.Mkdir(dir, 0o755)
	}
	return os.Rename(filepath.Join(s.dir, all[len(all)-1].ID), dir) // the newest snapshot suffices meanwhile
}

// Open implements [raft.SnapshotStore]. It counts readers, because a snapshot may become obsolete
// while it is being sent to a slow follower.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	count := func(n int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.readers[id] += n
		if s.readers[id] == 0 {
			delete(s.readers, id)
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
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration, configIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	if version != 1 {
		return nil, fmt.Errorf("cannot write a snapshot of version %d", version)
	}
	id := fmt.Sprintf("%d-%d-%d", term, index, time.Now().UnixMilli())
	sink := &snapshotSink{store: s, dir: filepath.Join(s.dir, id+tmpSuffix), sum: crc64.New(crc64.MakeTable(crc64.ECMA))}
	sink.meta.SnapshotMeta = raft.SnapshotMeta{
		Version: version, ID: id, Index: index, Term: term, Configuration: configuration, ConfigurationIndex: configIndex,
	}
	if err := s.takeSpare(sink.dir); err != nil {
		return nil, err
	}
	var err error
	if sink.state, err = os.OpenFile(filepath.Join(sink.dir, stateFile), os.O_RDWR|os.O_CREATE, 0o644); err != nil {
		return nil, errors.Join(err, s.recycle(sink.dir))
	}
	sink.out = bufio.NewWriterSize(io.MultiWriter(sink.state, sink.sum), 64<<10)
	s.addWriters(1)
	return sink, nil
}

func (s *snapshotStore) addWriters(delta int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writers += delta
}

// snapshotSink is a snapshot that is being written.
type snapshotSink struct {
	store *snapshotStore
	dir   string
	meta  snapshotMeta
	state *os.File
	sum   hash.Hash64
	out   *bufio.Writer
	done  bool
}

// snapshotMeta is the content of metaFile, as raft.FileSnapshotStore expects it.
type snapshotMeta struct {
	raft.SnapshotMeta
	CRC []byte
}

// ID implements [raft.SnapshotSink].
func (k *snapshotSink) ID() string { return k.meta.ID }

// Write implements [raft.SnapshotSink].
func (k *snapshotSink) Write(b []byte) (int, error) {
	n, err := k.out.Write(b)
	k.meta.Size += int64(n)
	return n, err
}

// Close implements [raft.SnapshotSink]. It makes the snapshot durable and visible.
func (k *snapshotSink) Close() error {
	if k.done {
		return nil
	}
	err := k.finish()
	if err != nil {
		return errors.Join(fmt.Errorf("write snapshot %s: %w", k.meta.ID, err), k.Cancel())
	}
	k.done = true
	defer k.store.addWriters(-1)
	if err := errors.Join(k.state.Close(), k.store.reap()); err != nil {
		k.store.log.Warn("journal: cannot remove an old snapshot", "error", err)
	}
	return nil
}

func (k *snapshotSink) finish() error {
	if err := k.out.Flush(); err != nil {
		return err
	}
	if err := truncateAndSync(k.state, k.meta.Size); err != nil {
		return err
	}
	k.meta.CRC = k.sum.Sum(nil)
	text, err := checkedjson.Marshal(k.meta)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(k.dir, metaFile), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(text, 0); err == nil {
		err = truncateAndSync(f, int64(len(text)))
	}
	if err := errors.Join(err, f.Close(), atomicfile.SyncDir(k.dir)); err != nil {
		return err
	}
	if err := os.Rename(k.dir, strings.TrimSuffix(k.dir, tmpSuffix)); err != nil {
		return err
	}
	return atomicfile.SyncDir(k.store.dir)
}

// truncateAndSync drops a recycled file's old data beyond size, keeps its space reserved, and syncs it.
func truncateAndSync(f *os.File, size int64) error {
	info, err := f.Stat()
	if err == nil && info.Size() > size {
		if err = f.Truncate(size); err == nil {
			_ = reserve(f.Name(), info.Size()) // best effort: another process may have taken the space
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
	defer k.store.addWriters(-1)
	return errors.Join(k.state.Close(), k.store.recycle(k.dir))
}
