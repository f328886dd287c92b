package ctrd

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/cgroup"
)

// stateDir is the directory for the state of a container that containerd does not store.
type stateDir string

func (r *Runtime) stateDir(sandbox, id string) stateDir {
	return stateDir(filepath.Join(r.config.DataDir, "pods", sandbox, "containers", id))
}

func (d stateDir) file(name string) string { return filepath.Join(string(d), name) }

func (d stateDir) started() string { return d.file("started") }
func (d stateDir) exit() string    { return d.file("exit.json") }
func (d stateDir) message() string { return d.file("message") }
func (d stateDir) volumes() string { return d.file("volumes") }
func (d stateDir) images() string  { return d.file("images") }
func (d stateDir) binds() string   { return d.file("binds.json") }

// markStarted creates the start marker. An existing marker keeps its time.
func (d stateDir) markStarted() error {
	if err := touch(d.started(), 0o644); err != nil && !errors.Is(err, fs.ErrNotExist) { // the container may just have been removed
		return err
	}
	return nil
}

// clear removes the state of an externally removed container that had the same ID.
func (d stateDir) clear() error {
	return errors.Join(removeIfExists(d.started()), removeIfExists(d.exit()), os.RemoveAll(d.volumes()))
}

func touch(path string, mode fs.FileMode) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Chmod(mode) // whatever the umask is
}

func removeIfExists(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// state is a container's progress according to its stateDir.
type state struct {
	startedAt time.Time // zero: it has not been started
	exit      *exit     // nil if no exit was observed
}

type exit struct {
	Code uint32
	At   time.Time
	OOM  bool
}

func (r *Runtime) readState(id string, cached *cachedContainer) state {
	var s state
	if cached.sandbox == "" { // created by another containerd client, so it has no state directory
		return s
	}
	dir := r.stateDir(cached.sandbox, id)
	if info, err := os.Stat(dir.started()); err == nil {
		s.startedAt = info.ModTime()
	}
	if raw, err := os.ReadFile(dir.exit()); err == nil {
		var e exit
		if json.Unmarshal(raw, &e) == nil {
			s.exit = &e
		}
	}
	return s
}

// recordExit persists a container's exit status, so that it survives a reboot. It detects an OOM kill from the
// cgroup, which still exists.
func (r *Runtime) recordExit(id string, cached *cachedContainer, code uint32, at time.Time) *exit {
	e := &exit{Code: code, At: at}
	cached.pid.Store(0)
	if cached.sandbox == "" {
		return e
	}
	// If the container was killed, its pod's CPU limit was lifted so that throttled processes could exit quickly.
	r.cpuLimits.restore(cached)
	if kills, err := cgroup.OOMKills(cached.cgroup); err == nil {
		e.OOM = kills > 0 && code != 0
	}
	raw, err := json.Marshal(e)
	if err == nil {
		err = atomicfile.Write(r.stateDir(cached.sandbox, id).exit(), raw, 0o644)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the container may just have been removed
		r.config.Log.Warn("cannot record the exit of a container", "container", id, "error", err)
	}
	return e
}
