// Package poddir stores per-pod state in files, so that it survives a restart of the
// agent: the progress of a pod's termination and its containers' checkpoints. It also
// manages the termination messages and logs that containers leave behind.
package poddir

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/logs"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Kubernetes' limits for termination messages.
const (
	messageMax = 4096
	tailLines  = 80
	tailMax    = 2048
)

// Dir manages DATA/pods/UID/grace, DATA/pods/UID/checkpoints and DATA/logs/pods.
type Dir struct {
	podsDir, logsDir string
	log              *slog.Logger

	checkpointMu sync.Mutex // orders a failed worker's last write before its successor's read
}

// New returns the Dir of an agent's data directory.
func New(dataDir string, log *slog.Logger) *Dir {
	return &Dir{podsDir: filepath.Join(dataDir, "pods"), logsDir: LogDir(dataDir), log: log}
}

// LogDir returns the directory of pod logs, for pod.Machine.LogDir.
func LogDir(dataDir string) string { return filepath.Join(dataDir, "logs", "pods") }

// graceRecord is the content of a pod's grace file, which tracks its termination. End is when the grace period expires,
// as a time since boot, so it is invalid after a reboot. Hooked and Signaled are those of [pod.Ending].
type graceRecord struct {
	Boot     string        `json:"boot"`
	End      time.Duration `json:"end"`
	Hooked   []string      `json:"hooked,omitempty"`
	Signaled []string      `json:"signaled,omitempty"`
}

func (d *Dir) graceFile(uid types.UID) string { return filepath.Join(d.podsDir, string(uid), "grace") }

// SaveEnding stores the progress of a pod's termination.
func (d *Dir) SaveEnding(_ context.Context, uid types.UID, end pod.Ending) error {
	boot, now, err := bootClock()
	if err != nil {
		return err
	}
	b, err := json.Marshal(graceRecord{Boot: boot, End: now + end.Left, Hooked: end.Hooked, Signaled: end.Signaled})
	if err != nil {
		return err
	}
	file := d.graceFile(uid)
	if err := os.MkdirAll(filepath.Dir(file), 0o750); err != nil {
		return err
	}
	return atomicfile.Write(file, b, 0o640)
}

// Ending returns the stored progress with the remaining grace period, or false if none was saved since boot.
func (d *Dir) Ending(_ context.Context, uid types.UID) (pod.Ending, bool, error) {
	b, err := os.ReadFile(d.graceFile(uid))
	if errors.Is(err, fs.ErrNotExist) {
		return pod.Ending{}, false, nil
	}
	if err != nil {
		return pod.Ending{}, false, err
	}
	var g graceRecord
	if err := json.Unmarshal(b, &g); err != nil {
		return pod.Ending{}, false, fmt.Errorf("read %s: %w", d.graceFile(uid), err)
	}
	boot, now, err := bootClock()
	if err != nil || boot != g.Boot {
		return pod.Ending{}, false, err
	}
	return pod.Ending{Left: max(g.End-now, 0), Hooked: g.Hooked, Signaled: g.Signaled}, true, nil
}

// bootClock returns the boot ID and the time since boot.
func bootClock() (string, time.Duration, error) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", 0, err
	}
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		return "", 0, fmt.Errorf("read the time since boot: %w", err)
	}
	return strings.TrimSpace(string(boot)), time.Duration(t.Nano()), nil
}

// Pods returns the pods that have a grace file, checkpoints or logs.
func (d *Dir) Pods(context.Context) ([]types.UID, error) {
	podsWithLogs, err := logs.Pods(d.logsDir)
	if err != nil {
		return nil, err
	}
	all := map[types.UID]bool{}
	for _, uid := range podsWithLogs {
		all[types.UID(uid)] = true
	}
	for _, pattern := range []string{"grace*", checkpointsDir} {
		records, err := filepath.Glob(filepath.Join(d.podsDir, "*", pattern))
		if err != nil {
			return nil, err
		}
		for _, file := range records {
			all[types.UID(filepath.Base(filepath.Dir(file)))] = true
		}
	}
	return slices.Sorted(maps.Keys(all)), nil
}

// Remove removes a pod's grace file, checkpoints and logs, and its directory if nothing else is in it.
func (d *Dir) Remove(_ context.Context, uid types.UID) error {
	if uid == "" || strings.ContainsAny(string(uid), "/") {
		return fmt.Errorf("remove the files of pod %q: invalid UID", uid)
	}
	file := d.graceFile(uid)
	errs := []error{d.unlinkPod(uid), logs.RemovePod(d.logsDir, string(uid)), os.RemoveAll(d.checkpointsOf(uid))}
	for _, f := range []string{file, file + ".new"} { // an interrupted write leaves .new behind
		if err := os.Remove(f); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	if err := unix.Rmdir(filepath.Dir(file)); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTEMPTY) {
		errs = append(errs, fmt.Errorf("remove %s: %w", filepath.Dir(file), err))
	}
	return errors.Join(errs...)
}

// RemoveLog removes an attempt's log with its rotated parts and its link.
func (d *Dir) RemoveLog(_ context.Context, path string) error {
	return errors.Join(d.unlinkLog(path), logs.Remove(path))
}

// TerminationMessage returns the content of an exited container's message file. With FallbackToLogsOnError, a
// failed container without a message gets the end of its log.
func (d *Dir) TerminationMessage(ctx context.Context, c container.Container, policy corev1.TerminationMessagePolicy) string {
	if c.TerminationMessagePath != "" {
		b, err := readMessageFile(c.TerminationMessagePath)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			d.log.Warn("cannot read a termination message", slog.String("container", c.ID), slog.Any("error", err))
		}
		if len(b) > 0 {
			return string(bytes.ToValidUTF8(b, []byte("\uFFFD")))
		}
	}
	succeeded := c.ExitKnown && c.ExitCode == 0 && !c.OOMKilled
	if policy != corev1.TerminationMessageFallbackToLogsOnError || succeeded || c.LogPath == "" {
		return ""
	}
	var tail tailBuffer
	if err := logs.Read(ctx, c.LogPath, logs.Options{Tail: tailLines}, &tail); err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			d.log.Warn("cannot read the end of a container log", slog.String("container", c.ID), slog.Any("error", err))
		}
		return ""
	}
	return string(bytes.ToValidUTF8(tail, []byte("\uFFFD")))
}

// tailBuffer keeps the last tailMax bytes. A single line can be as long as the whole log.
type tailBuffer []byte

// Write implements [io.Writer].
func (t *tailBuffer) Write(b []byte) (int, error) {
	all := append(*t, b...)
	*t = slices.Delete(all, 0, max(len(all)-tailMax, 0))
	return len(b), nil
}

// readMessageFile reads the last messageMax bytes. A container controls the file, so symbolic links are not followed
// and only a regular file is read.
func readMessageFile(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil || !st.Mode().IsRegular() {
		return nil, err
	}
	return io.ReadAll(io.NewSectionReader(f, max(st.Size()-messageMax, 0), messageMax))
}
