package keeper

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// StateDir is where the keeper of a run directory saves its state for the next keeper.
func StateDir(runDir string) string { return filepath.Join(runDir, "keeper") }

// LeaseFileName is the name of the [LeaseFile] in the [StateDir].
const LeaseFileName = "lease"

// LeaseFile stores the expiry of the node's lease as "<boot ID> <expiry>", in [BootClock] time. It is
// written only while a container needs the lease: by the keeper, or by the agent before it starts a keeper.
type LeaseFile struct{ path, bootID string }

// OpenLeaseFile returns the file and the saved expiry, which is 0 if the host has rebooted since.
func OpenLeaseFile(runDir string) (f LeaseFile, expiry int64, err error) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return f, 0, err
	}
	f = LeaseFile{filepath.Join(StateDir(runDir), LeaseFileName), strings.TrimSpace(string(boot))}
	text, err := os.ReadFile(f.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return f, 0, err
	}
	if savedBootID, until, ok := strings.Cut(strings.TrimSpace(string(text)), " "); ok && savedBootID == f.bootID {
		if expiry, err = strconv.ParseInt(until, 10, 64); err != nil {
			return f, 0, fmt.Errorf("%s: %w: remove the file; at-most-once pods start when the node gets its next lease", f.path, err)
		}
	}
	return f, expiry, nil
}

// Save replaces the expiry.
func (f LeaseFile) Save(expiry int64) error {
	return atomicfile.Write(f.path, fmt.Appendf(nil, "%s %d\n", f.bootID, expiry), 0o600)
}

// HoldsLease reports whether the saved lease is known to be valid. It needs no running keeper.
func HoldsLease(runDir string) bool {
	_, expiry, err := OpenLeaseFile(runDir)
	if err != nil {
		return false
	}
	now, err := BootClock()
	return err == nil && now < expiry
}
