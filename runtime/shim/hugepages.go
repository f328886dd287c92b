package shim

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// GODEBUG=disablethp=1 covers only the heap. A program's static variables can take a transparent huge page too, because
// Go's crypto packages add 32 MiB of unused space to them. That one page doubles a shim's memory, and the Go runtime
// touches it before any code of ours runs. So the server starts with huge pages disabled for its whole process, excludes
// its own mappings, and enables them again before it starts a container, which inherits the process's setting.

// restoreHugePagesEnv is set for a server that must undo PR_SET_THP_DISABLE.
const restoreHugePagesEnv = "TROUPE_SHIM_RESTORE_HUGE_PAGES"

// withoutHugePages calls spawn with huge pages disabled, and with the environment for a server that calls
// [restoreHugePages]. It changes nothing if the host has disabled them for this process, or if it cannot disable them.
func withoutHugePages(env []string, spawn func(env []string) error) error {
	disabled, err := unix.PrctlRetInt(unix.PR_GET_THP_DISABLE, 0, 0, 0, 0)
	if err != nil || disabled != 0 || unix.Prctl(unix.PR_SET_THP_DISABLE, 1, 0, 0, 0) != nil {
		return spawn(env)
	}
	err = spawn(append(env, restoreHugePagesEnv+"=1"))
	return errors.Join(err, enableHugePages())
}

// restoreHugePages returns to the host's setting, except for the mappings that this process already has.
func restoreHugePages() error {
	if os.Getenv(restoreHugePagesEnv) == "" {
		return nil
	}
	excludeMappings()
	return errors.Join(os.Unsetenv(restoreHugePagesEnv), enableHugePages())
}

func enableHugePages() error {
	if err := unix.Prctl(unix.PR_SET_THP_DISABLE, 0, 0, 0, 0); err != nil {
		return fmt.Errorf("enable transparent huge pages: %w", err)
	}
	return nil
}

// excludeMappings keeps khugepaged away from the writable mappings. After a failure, the shim only uses more memory.
func excludeMappings() {
	mappings, _ := os.ReadFile("/proc/self/maps")
	for line := range bytes.Lines(mappings) {
		addresses, _, writable := bytes.Cut(line, []byte(" rw-p "))
		if !writable {
			continue
		}
		from, to, _ := bytes.Cut(addresses, []byte("-"))
		start, startErr := strconv.ParseUint(string(from), 16, 64)
		end, endErr := strconv.ParseUint(string(to), 16, 64)
		if startErr == nil && endErr == nil {
			_, _, _ = unix.Syscall(unix.SYS_MADVISE, uintptr(start), uintptr(end-start), unix.MADV_NOHUGEPAGE)
		}
	}
}
