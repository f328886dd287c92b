//go:build linux

// Package privileges lets a helper program give up root once it has opened its files.
package privileges

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Nobody is the user and the group to which [Drop] switches.
const Nobody = 65534

// Drop gives up root and all capabilities. A program does this itself, because the user nobody
// may be unable to reach its file.
func Drop() error {
	if os.Geteuid() == 0 {
		if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(Nobody), syscall.Setuid(Nobody)); err != nil {
			return fmt.Errorf("switch to user %d: %w", Nobody, err)
		}
	}
	// A build with cgo cannot make system calls on all threads. It returns ENOTSUP, which is tolerated.
	if _, _, errno := syscall.AllThreadsSyscall6(unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0, 0); errno != 0 && errno != unix.ENOTSUP {
		return fmt.Errorf("set no_new_privs: %w", errno)
	}
	// Other processes of the same user must not read private keys from this one's memory.
	return os.NewSyscallError("prctl", unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0))
}
