package crashes

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// record is what an agent leaves for the next one.
type record struct {
	History History `json:"history"`
	BootID  string  `json:"bootID"` // a custom run directory can survive a reboot
	Version string  `json:"version"`
	PID     int     `json:"pid"`
	// PreviousPID is in the PID file until the agent has finished starting; 0 if there is no file.
	PreviousPID int    `json:"previousPID,omitempty"`
	Exiting     bool   `json:"exiting,omitempty"`
	Failure     *Crash `json:"failure,omitempty"`
}

// Recorder records how this process exits. It only logs its own errors, which must not stop an agent.
type Recorder struct {
	dirs agentdirs.Dirs
	log  *slog.Logger

	mu     sync.Mutex
	record record
}

// Open counts the previous agent's exit if that was a crash, and starts recording for this
// process. The caller must hold the lock on dirs.
func Open(dirs agentdirs.Dirs, version string, log *slog.Logger) *Recorder {
	r := &Recorder{dirs: dirs, log: log}
	previousPID, _ := strconv.Atoi(readValue(dirs.PIDFile()))
	r.record = record{BootID: readValue("/proc/sys/kernel/random/boot_id"), Version: version, PID: os.Getpid(), PreviousPID: previousPID}
	switch previous, err := r.load(); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		log.Warn("cannot read the agent's crash history, so the count starts at zero", "file", r.recordPath(), "error", err)
	case previous.BootID == r.record.BootID:
		r.record.History = previous.History
		r.countExit(previous)
	}
	mkdirErr := os.MkdirAll(dirs.Crashes(), 0o700)
	saveErr := r.save()
	traceErr := captureTrace(r.tracePath())
	r.logError(errors.Join(mkdirErr, saveErr, traceErr))
	return r
}

// History returns the crashes of earlier agents. It does not change while this agent runs.
func (r *Recorder) History() History { return r.record.History }

// countExit adds the previous agent's exit to the history, unless it was planned.
func (r *Recorder) countExit(previous record) {
	trace, written, err := readTrace(r.tracePath())
	r.logError(err)
	var crash Crash
	var report string
	switch {
	case trace != "":
		crash, report = Crash{Time: written, Cause: Panic, Message: headline(trace)}, trace
	case previous.Failure != nil:
		crash, report = *previous.Failure, previous.Failure.Message+"\n"
	case previous.Exiting, previous.wasReplaced(r.record):
		return
	default:
		crash = Crash{Time: time.Now(), Cause: Killed}
	}
	crash.Message = firstLine(crash.Message)
	r.record.History.add(crash)
	log := r.log.With("cause", crash.Cause, "pid", previous.PID, "crashes_within_an_hour", len(r.record.History.Recent))
	if report != "" {
		report = fmt.Sprintf("trouped %s, process %d, crashed at %s\n\n%s", previous.Version, previous.PID, crash.Time.UTC().Format(time.RFC3339), report)
		r.logError(atomicfile.Write(r.dirs.CrashReport(), []byte(report), 0o600))
		log = log.With("report", r.dirs.CrashReport())
	}
	log.Warn("the previous agent crashed")
}

// wasReplaced reports whether an agent that left no trace was killed on purpose. A rollback starts
// another version. A command that stops the agent removes the PID file, and a release that keeps no
// record overwrites that file.
func (r record) wasReplaced(next record) bool {
	// After a crash, the file holds r's PID, or its predecessor's if r crashed while starting.
	pidFileChanged := next.PreviousPID != r.PID && next.PreviousPID != r.PreviousPID
	return pidFileChanged || next.Version != r.Version
}

// Stopping records that a planned exit has begun. From then on, only a panic counts as a crash.
func (r *Recorder) Stopping() { r.beginExit(nil) }

// Failed records that the agent is about to exit because of err.
func (r *Recorder) Failed(err error) {
	r.beginExit(&Crash{Time: time.Now(), Cause: Failure, Message: err.Error()})
}

// Hung records the stacks of all goroutines before the agent exits because of a hang. It overrides an
// earlier reason, since an orderly exit can hang too.
func (r *Recorder) Hung(message string) {
	stacks := make([]byte, maxStacksBytes)
	stacks = stacks[:runtime.Stack(stacks, true)]
	r.mu.Lock()
	defer r.mu.Unlock()
	r.record.Exiting = true
	r.record.Failure = &Crash{Time: time.Now(), Cause: Hung, Message: message + "\n\n" + string(stacks)}
	r.logError(r.save())
}

// beginExit records only the first reason for the exit.
func (r *Recorder) beginExit(failure *Crash) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.record.Exiting {
		r.record.Exiting, r.record.Failure = true, failure
		r.logError(r.save())
	}
}

// Close records an orderly exit. Do not defer it: deferred calls also run during a panic.
func (r *Recorder) Close() {
	r.Stopping()
	// Older releases reject unknown files in the run directory of an agent that has never started.
	if r.record.Failure == nil && len(r.record.History.Counts) == 0 {
		r.logError(os.RemoveAll(r.dirs.Crashes()))
	}
}

func (r *Recorder) recordPath() string { return filepath.Join(r.dirs.Crashes(), "record.json") }
func (r *Recorder) tracePath() string  { return filepath.Join(r.dirs.Crashes(), "trace") }

func (r *Recorder) load() (previous record, err error) {
	text, err := os.ReadFile(r.recordPath())
	if err == nil {
		err = json.Unmarshal(text, &previous)
	}
	return previous, err
}

func (r *Recorder) save() error {
	text, err := json.Marshal(r.record)
	if err != nil {
		return err
	}
	return atomicfile.Write(r.recordPath(), text, 0o600)
}

func (r *Recorder) logError(err error) {
	if err != nil {
		r.log.Warn("cannot record the agent's crashes", "error", err)
	}
}

// readValue returns the content of a one-line file, or "" if it is unreadable.
func readValue(path string) string {
	text, _ := os.ReadFile(path)
	return strings.TrimSpace(string(text))
}
