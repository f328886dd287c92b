package raftlog

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// watermark records a server's durable progress, to detect data loss at startup. A field rises only
// after the state that it describes is on disk, so the watermark needs no sync: it may be behind the
// journal, and a journal that is behind its watermark has lost data.
type watermark struct {
	Index       uint64 // last log entry stored
	Generation  uint64 // of the last write to the ballot file (Raft's stable store)
	Term        uint64 // Raft term in that ballot
	Incarnation uint64 // of the applied state; increases with each restore or recovery
	Seq         uint64 // of the applied state, approximately
}

// The file holds the fields in order, followed by their CRC-32C.
const watermarkSize = 5*8 + 4

func (w watermark) encode() []byte {
	data := make([]byte, 0, watermarkSize)
	for _, n := range [...]uint64{w.Index, w.Generation, w.Term, w.Incarnation, w.Seq} {
		data = endian.AppendUint64(data, n)
	}
	return endian.AppendUint32(data, crc32.Checksum(data, castagnoli))
}

// readWatermark returns the zero watermark if the file is missing or damaged.
func readWatermark(path string) (w watermark, err error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return w, nil
	}
	if err != nil {
		return w, err
	}
	const fields = watermarkSize - 4
	if len(data) < watermarkSize || crc32.Checksum(data[:fields], castagnoli) != endian.Uint32(data[fields:]) {
		return w, nil
	}
	_, err = binary.Decode(data, endian, &w)
	return w, err
}

// watermarkFile keeps a watermark up to date on disk.
type watermarkFile struct {
	log *slog.Logger

	mu      sync.Mutex
	f       *os.File // nil if the disk had no space for the file
	value   watermark
	failing bool
}

// openWatermark durably writes value to the file at path.
func openWatermark(path string, value watermark, log *slog.Logger) (*watermarkFile, error) {
	w := &watermarkFile{log: log, value: value}
	before, err := readWatermark(path)
	if err != nil {
		return nil, err
	}
	needsWrite := before != value || value == watermark{} // a missing file also reads as zero
	w.f, err = os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err == nil && needsWrite {
		overwriteInPlace(path, log)
		if err = errors.Join(w.sync(), atomicfile.SyncDir(filepath.Dir(path))); err != nil {
			err = errors.Join(err, w.f.Close())
		}
	}
	// On a full disk, the server can start without a watermark. An existing one must be kept up to date, or a later
	// startup could take a truncation of the log for data loss.
	diskFull := errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)
	if before == (watermark{}) && diskFull {
		log.Warn("journal: no space for the watermark; loss of the newest log entries may go undetected until the next restart", "file", path)
		return &watermarkFile{log: log, value: value}, nil
	}
	return w, err
}

func (w *watermarkFile) write() error {
	_, err := w.f.WriteAt(w.value.encode(), 0)
	return err
}

func (w *watermarkFile) sync() error {
	if err := w.write(); err != nil {
		return err
	}
	return unix.Fdatasync(int(w.f.Fd()))
}

// advance changes the watermark, and writes it if change returns true.
func (w *watermarkFile) advance(change func(*watermark) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !change(&w.value) || w.f == nil {
		return
	}
	err := w.write()
	if err != nil && !w.failing {
		w.log.Warn("journal: cannot update the watermark", "error", err)
	}
	w.failing = err != nil
}

func (w *watermarkFile) logStored(index uint64) {
	w.advance(func(v *watermark) bool {
		v.Index = index
		return true
	})
}

func (w *watermarkFile) ballotWritten(generation, term uint64) {
	w.advance(func(v *watermark) bool {
		v.Generation, v.Term = generation, term
		return true
	})
}

// stateApplied records the position of s. It writes the file only for a new incarnation; otherwise the
// sequence number is saved with the next write.
func (w *watermarkFile) stateApplied(s *journal.State) {
	w.advance(func(v *watermark) bool {
		raised := s.Incarnation() > v.Incarnation
		v.Incarnation = max(v.Incarnation, s.Incarnation())
		v.Seq = max(v.Seq, s.Seq())
		return raised
	})
}

// lower durably sets the index. It must succeed before the entries after index are deleted.
func (w *watermarkFile) lower(index uint64) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.value.Index = index
	if w.f == nil {
		return nil
	}
	return w.sync()
}

func (w *watermarkFile) close() error {
	if w.f == nil {
		return nil
	}
	return w.f.Close()
}

// watermarkedLog is the log as Raft sees it: every change of its end moves the watermark.
type watermarkedLog struct {
	*diskLog
	watermark *watermarkFile
	snapshots raft.SnapshotStore
}

// StoreLog implements [raft.LogStore].
func (l watermarkedLog) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements [raft.LogStore].
func (l watermarkedLog) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	l.writes.begin()
	err := l.dropSuperseded(logs[0].Index)
	if err == nil {
		err = l.diskLog.StoreLogs(logs)
	}
	if err == nil {
		l.watermark.logStored(logs[len(logs)-1].Index)
	}
	l.writes.end(err)
	return err
}

// dropSuperseded deletes the log if it ends before the snapshot that the entry next follows. Raft deletes it after
// it has installed that snapshot, but does not repeat the deletion after a crash in between.
func (l watermarkedLog) dropSuperseded(next uint64) error {
	first, last := l.bounds()
	if last == 0 || next <= last+1 {
		return nil
	}
	newestFirst, err := l.snapshots.List()
	if err != nil || len(newestFirst) == 0 || newestFirst[0].Index+1 != next {
		return err
	}
	return l.DeleteRange(first, last)
}

// DeleteRange implements [raft.LogStore].
// Before it deletes the end of the log it lowers the watermark, or the next startup would take the
// deletion for data loss.
func (l watermarkedLog) DeleteRange(from, to uint64) error {
	first, last := l.bounds()
	if first == 0 || from > last || to < last {
		return l.diskLog.DeleteRange(from, to)
	}
	snapshots, err := l.snapshots.List()
	if err != nil {
		return err
	}
	var lastRemaining uint64
	if from > first {
		lastRemaining = from - 1
	} else if len(snapshots) > 0 {
		lastRemaining = snapshots[0].Index // the newest
	}
	if err := l.watermark.lower(lastRemaining); err != nil {
		return err
	}
	return l.diskLog.DeleteRange(from, to)
}
