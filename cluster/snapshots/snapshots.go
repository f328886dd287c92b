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
	"github.com/troupe-sh/troupe/internal/wallclock"
)

const (
	nameLayout = "state-20060102T150405Z.snapshot" // in UTC
	partial    = "partial"                         // the snapshot that is being written
	// extraKept is how far a snapshot outside the schedule can exceed Keep. A clock jump and its
	// correction can each cause a snapshot, and neither must remove an older one.
	extraKept = 2
)

// Dir returns the directory of the snapshots.
func Dir(dataDir string) string { return filepath.Join(dataDir, "snapshots") }

// Store is a directory of snapshots. It leaves files with other names alone.
type Store struct {
	Dir      string
	Keep     int           // how many snapshots to retain
	Interval time.Duration // of the schedule; 0: there is none
	Save     func(context.Context, io.Writer) error
	// CheckSpace fails if writing more would leave the journal too little disk space.
	CheckSpace func() error
}

// File is a scheduled snapshot.
type File struct {
	Path     string
	dated    time.Time // by its name
	modified time.Time
}

// List returns the snapshots in dir, oldest first. Names can come from a wrong clock, so the order
// is that of the modification times, which [Store.Take] keeps increasing.
func List(dir string) (all []File) {
	entries, _ := os.ReadDir(dir) // Take reports an unusable directory
	for _, e := range entries {
		dated, err := time.Parse(nameLayout, e.Name())
		if err != nil {
			continue
		}
		if info, err := e.Info(); err == nil {
			all = append(all, File{filepath.Join(dir, e.Name()), dated, info.ModTime()})
		}
	}
	slices.SortStableFunc(all, func(a, b File) int { return a.modified.Compare(b.modified) })
	return all
}

func (s *Store) path(t time.Time) string { return filepath.Join(s.Dir, t.UTC().Format(nameLayout)) }

// Latest returns the time of the newest snapshot, or zero. It ignores those dated after now, so
// that a clock that was once wrong does not suspend the schedule.
func (s *Store) Latest(now time.Time) time.Time {
	for _, f := range slices.Backward(List(s.Dir)) {
		if !f.dated.After(now) {
			return f.dated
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

// rotate puts newest last in the order of [List], and removes the oldest snapshots.
func (s *Store) rotate(newest string, now time.Time) error {
	others := slices.DeleteFunc(List(s.Dir), func(f File) bool { return f.Path == newest })
	keep, modified := max(s.Keep, 1), now
	if len(others) > 0 {
		previous := others[len(others)-1]
		if next := previous.modified.Add(time.Second); next.After(now) {
			modified = next
		}
		due := previous.dated.Add(s.Interval)
		offSchedule := s.Interval > 0 && now.Sub(due).Abs() > wallclock.Tolerance
		if offSchedule {
			keep += extraKept
		}
	}
	err := os.Chtimes(newest, modified, modified)
	for len(others) >= keep { // keep includes newest
		err = errors.Join(err, os.Remove(others[0].Path))
		others = others[1:]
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

// IntervalMetric returns a gauge with the schedule's interval, so that one alert fits every schedule.
func (s *Store) IntervalMetric() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "troupe_state_snapshot_interval_seconds", Help: "Configured time between this server's scheduled state snapshots.",
	}, s.Interval.Seconds)
}
