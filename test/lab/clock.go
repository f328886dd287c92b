package lab

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"
)

// clockFile holds a host's clock offset in seconds, as a little-endian int64. Each host mounts its own file there.
const clockFile = "/run/lab-clock"

// SetClockOffset sets how far the host's wall clock is ahead of the real one. It affects only the copies that
// [ShiftablePrograms] writes, including running ones, and neither their monotonic clock nor the times of files.
//
// Call it once before the host runs a program. The host must run its own containerd.
func (h *Host) SetClockOffset(offset time.Duration) {
	h.t.Helper()
	if h.overrides[clockFile] == "" {
		if err := os.WriteFile(clockFile, make([]byte, 8), 0o444); err != nil { // the mount point, in the test's own /run
			h.t.Fatalf("%v", err)
		}
		h.overrideFile(clockFile, "")
	}
	f, err := os.OpenFile(h.overrides[clockFile], os.O_WRONLY, 0) // truncating it would crash the programs that map it
	if err == nil {
		err = errors.Join(binary.Write(f, binary.LittleEndian, int64(offset/time.Second)), f.Close())
	}
	if err != nil {
		h.t.Fatalf("set the clock of %s: %v", h.Name, err)
	}
}

// EndForRestart is [Host.End] for a host with a clock offset, whose agent has a mount namespace of its own. It returns
// the function that starts the agent there again, where containerd sees its mounts.
func (h *Host) EndForRestart() (up func() error) {
	h.t.Helper()
	inside := h.InAgentMounts()
	h.End()
	return func() error {
		if _, stderr, code := inside.TryUp(); code != 0 {
			return fmt.Errorf("start %s: %s", h.Name, stderr)
		}
		return nil
	}
}

// ShiftablePrograms copies the named Go programs from a directory to a new one, which it returns. The copies
// follow [Host.SetClockOffset].
func ShiftablePrograms(t TB, from string, names ...string) string {
	t.Helper()
	dir := shortDir(t)
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil { // some helper programs run without root
		t.Fatalf("%v", err)
	}
	for _, name := range names {
		program, err := os.ReadFile(filepath.Join(from, name))
		if err != nil {
			t.Fatalf("%v", err)
		}
		if err := patchClock(program, clockFile); err != nil {
			t.Fatalf("patch the clock of %s: %v", name, err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), program, 0o755); err != nil {
			t.Fatalf("%v", err)
		}
	}
	return dir
}

// ShiftedClock is the time of the servers and clients in the test's own process.
type ShiftedClock struct{ offset atomic.Int64 }

// SetOffset sets how far the clock is ahead of the real one.
func (c *ShiftedClock) SetOffset(offset time.Duration) { c.offset.Store(int64(offset)) }

// Now returns the shifted time.
func (c *ShiftedClock) Now() time.Time { return time.Now().UTC().Add(time.Duration(c.offset.Load())) }

// Since is [time.Since] for a shifted time.
func (c *ShiftedClock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }
