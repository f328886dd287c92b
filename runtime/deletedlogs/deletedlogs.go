// Package deletedlogs keeps the container logs of a node's deleted pods, within limits of age and size.
//
// A pod's log directory is renamed into the archive as it is, NAMESPACE_NAME_UID/CONTAINER/ATTEMPT.log.
// The directory's modification time stores its age; see [wallclock.FileAges].
package deletedlogs

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/wallclock"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/logs"
)

const (
	// maxPods bounds the index when many pods leave small logs.
	maxPods = 10_000
	// checkInterval is how often a non-empty archive checks ages and free space.
	checkInterval = time.Minute
)

// Config locates and limits an archive.
type Config struct {
	Dir      string // created with the first deleted pod, on the file system of LiveDir
	LiveDir  string // the logs of existing pods
	MaxAge   time.Duration
	MaxBytes int64
	// MinFree returns how many bytes of a file system of the given size must be free. Below that,
	// logs are deleted. Nil means no minimum.
	MinFree func(size uint64) uint64
	Log     *slog.Logger
}

// Archive is safe for concurrent use.
type Archive struct {
	config Config

	mu      sync.Mutex
	entries []entry             // oldest first
	ages    *wallclock.FileAges // converts between modification times and entry.deleted
	bytes   int64
	timer   *time.Timer
	closed  bool
}

type entry struct {
	name    string
	bytes   int64
	deleted time.Time
}

// Open indexes the logs that earlier runs have kept, and applies the limits to them.
func Open(c Config) *Archive {
	a := &Archive{config: c, ages: wallclock.OpenFileAges(c.Dir, time.Now())}
	dirs, err := os.ReadDir(c.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.Log.Warn("cannot list the logs of deleted pods", slog.Any("error", err))
	}
	for _, dir := range dirs {
		if info, err := dir.Info(); err == nil && logs.UID(dir.Name()) != "" {
			e := entry{name: dir.Name(), bytes: diskUsage(filepath.Join(c.Dir, dir.Name())), deleted: a.ages.Since(info.ModTime())}
			a.entries = append(a.entries, e)
			a.bytes += e.bytes
		}
	}
	slices.SortFunc(a.entries, func(a, b entry) int { return a.deleted.Compare(b.deleted) })
	a.Expire()
	return a
}

// Dir returns the archive's directory.
func (a *Archive) Dir() string { return a.config.Dir }

// Close stops the periodic check.
func (a *Archive) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	if a.timer != nil {
		a.timer.Stop()
	}
}

// Keep moves a deleted pod's logs into the archive. Logs that exceed the size limit on their own,
// or that cannot be moved, stay for the caller to delete.
func (a *Archive) Keep(uid string) error {
	if a.config.MaxAge == 0 {
		return nil
	}
	dirs, err := logs.Of(a.config.LiveDir, uid)
	for _, dir := range dirs {
		if failure := a.keep(dir); !errors.Is(failure, fs.ErrNotExist) { // ErrNotExist: a concurrent call has moved it
			err = errors.Join(err, failure)
		}
	}
	return err
}

func (a *Archive) keep(dir string) error {
	e := entry{filepath.Base(dir), diskUsage(dir), time.Now()}
	if e.bytes > a.config.MaxBytes {
		return nil
	}
	if err := errors.Join(os.MkdirAll(a.config.Dir, 0o700), os.Chtimes(dir, e.deleted, e.deleted)); err != nil {
		return err
	}
	if err := os.Rename(dir, filepath.Join(a.config.Dir, e.name)); err != nil {
		return err
	}
	a.mu.Lock()
	a.entries = append(a.entries, e)
	a.bytes += e.bytes
	a.mu.Unlock()
	a.Expire()
	return nil
}

// Expire deletes the oldest logs until all limits hold.
func (a *Archive) Expire() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for len(a.entries) > 0 && !a.closed {
		oldest := a.entries[0]
		fits := len(a.entries) <= maxPods && a.bytes <= a.config.MaxBytes
		if fits && time.Since(oldest.deleted) < a.config.MaxAge && !a.diskIsLow() {
			break
		}
		if err := os.RemoveAll(filepath.Join(a.config.Dir, oldest.name)); err != nil {
			a.config.Log.Warn("cannot remove the logs of a deleted pod", slog.Any("error", err))
		}
		a.entries = a.entries[1:]
		a.bytes -= oldest.bytes
	}
	a.saveAges()
	if len(a.entries) > 0 && a.timer == nil && !a.closed {
		a.timer = time.AfterFunc(checkInterval, func() {
			a.mu.Lock()
			a.timer = nil
			a.mu.Unlock()
			a.Expire()
		})
	}
}

func (a *Archive) saveAges() {
	err := a.ages.Save(time.Now(), func(yield func(string, time.Time) bool) {
		for _, e := range a.entries {
			if !yield(filepath.Join(a.config.Dir, e.name), e.deleted) {
				return
			}
		}
	})
	if err != nil {
		a.config.Log.Warn("cannot record the age of deleted pods' logs", slog.Any("error", err))
	}
}

func (a *Archive) diskIsLow() bool {
	var disk unix.Statfs_t
	if a.config.MinFree == nil || unix.Statfs(a.config.Dir, &disk) != nil {
		return false
	}
	lowSpace := disk.Bavail*uint64(disk.Bsize) < a.config.MinFree(disk.Blocks*uint64(disk.Bsize))
	lowInodes := int64(disk.Ffree) < host.InodesLow(int64(disk.Files))
	return lowSpace || lowInodes
}

// diskUsage counts every file and directory as at least one block.
func diskUsage(dir string) (bytes int64) {
	const block = 4096
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error { // what cannot be read counts as empty
		if err != nil {
			return nil
		}
		if info, err := e.Info(); err == nil {
			bytes += max(info.Size(), block)
		}
		return nil
	})
	return bytes
}

// Container identifies a container of a deleted pod.
type Container struct{ Namespace, Pod, UID, Name string }

// Find returns the log of c's last run, or of the run before it, for [logs.Read]. It also finds
// the logs of a force-deleted pod that the node has not removed yet. The error is [fs.ErrNotExist]
// if there is no such log.
func (a *Archive) Find(c Container, previous bool) (string, error) {
	pod := c.Namespace + "_" + c.Pod + "_" + c.UID
	unsafePath := strings.Contains(pod+c.Name, "/") || strings.HasPrefix(c.Name, ".")
	if logs.UID(pod) == "" || c.Name == "" || unsafePath {
		return "", fmt.Errorf("container %q of pod %q: %w", c.Name, pod, fs.ErrNotExist)
	}
	for _, root := range []string{a.config.LiveDir, a.config.Dir} { // in the direction of the rename
		dir := filepath.Join(root, pod, c.Name)
		files, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
		var attempts []int
		for _, file := range files {
			if n, err := strconv.Atoi(strings.TrimSuffix(file.Name(), ".log")); err == nil {
				attempts = append(attempts, n)
			}
		}
		slices.Sort(attempts)
		if previous && len(attempts) > 0 {
			attempts = attempts[:len(attempts)-1]
		}
		if len(attempts) > 0 {
			return filepath.Join(dir, strconv.Itoa(attempts[len(attempts)-1])+".log"), nil
		}
	}
	return "", fs.ErrNotExist
}
