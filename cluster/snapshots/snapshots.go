// Package snapshots stores the scheduled state snapshots of a server node. They have the format
// that "troupe snapshot save" writes, and names that sort by time.
package snapshots

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

const (
	nameLayout = "state-20060102T150405Z.snapshot" // in UTC
	partial    = "partial"                         // the snapshot that is being written
)

// Dir returns the directory of the snapshots.
func Dir(dataDir string) string { return filepath.Join(dataDir, "snapshots") }

// Store is a directory of snapshots. It leaves files with other names alone.
type Store struct {
	Dir  string
	Keep int
	Save func(context.Context, io.Writer) error
	// CheckSpace fails if writing more would leave the journal too little disk space.
	CheckSpace func() error
}

// times returns when the snapshots were taken, oldest first.
func (s *Store) times() (all []time.Time) {
	entries, _ := os.ReadDir(s.Dir) // Take reports an unusable directory
	for _, e := range entries {
		if t, err := time.Parse(nameLayout, e.Name()); err == nil {
			all = append(all, t)
		}
	}
	return all
}

func (s *Store) path(t time.Time) string { return filepath.Join(s.Dir, t.UTC().Format(nameLayout)) }

// Latest returns the time of the newest snapshot, or zero. It ignores those dated after now, so
// that a clock that was once wrong does not suspend the schedule.
func (s *Store) Latest(now time.Time) time.Time {
	for _, t := range slices.Backward(s.times()) {
		if !t.After(now) {
			return t
		}
	}
	return time.Time{}
}

// Take saves a snapshot and, once that is durable, removes the oldest beyond Keep. If only the
// removal fails, it returns both the file and an error.
func (s *Store) Take(ctx context.Context, now time.Time) (file string, err error) {
	file = s.path(now)
	if err := s.write(ctx, file); err != nil {
		return "", err
	}
	return file, s.rotate(file, now)
}

// rotate removes the oldest snapshots beyond Keep. Names can come from a wrong clock, so the order
// is that of the modification times, which rotate keeps increasing.
func (s *Store) rotate(newest string, now time.Time) error {
	var others []os.FileInfo
	for _, t := range s.times() {
		if info, err := os.Stat(s.path(t)); err == nil && s.path(t) != newest {
			others = append(others, info)
			if next := info.ModTime().Add(time.Second); next.After(now) {
				now = next
			}
		}
	}
	slices.SortStableFunc(others, func(a, b os.FileInfo) int { return a.ModTime().Compare(b.ModTime()) })
	err := os.Chtimes(newest, now, now)
	for ; len(others) >= max(s.Keep, 1); others = others[1:] {
		err = errors.Join(err, os.Remove(filepath.Join(s.Dir, others[0].Name())))
	}
	return err
}

func (s *Store) write(ctx context.Context, file string) error {
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(s.Dir, partial), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	w := bufio.NewWriterSize(guarded{f, s.CheckSpace}, 1<<20)
	if err = s.Save(ctx, w); err == nil {
		err = w.Flush()
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), file)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return errors.Join(atomicfile.SyncDir(s.Dir), atomicfile.SyncDir(filepath.Dir(s.Dir)))
}

// guarded checks for free space before each write.
type guarded struct {
	file  *os.File
	check func() error
}

func (g guarded) Write(b []byte) (int, error) {
	if err := g.check(); err != nil {
		return 0, err
	}
	return g.file.Write(b)
}

// Metric returns a gauge with the time of the newest snapshot.
func (s *Store) Metric() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "troupe_state_snapshot_timestamp_seconds", Help: "When this server saved its newest scheduled state snapshot; 0 if it has none.",
	}, func() float64 { return float64(max(s.Latest(time.Now()).Unix(), 0)) })
}
