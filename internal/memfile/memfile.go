// Package memfile creates in-memory files. It passes keys to code that accepts only
// file names, without writing the keys to disk.
package memfile

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// New returns a file with that text. This process can open it by its name until it is closed.
func New(text []byte) (*os.File, error) {
	fd, err := unix.MemfdCreate("troupe", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create an in-memory file: %w", err)
	}
	f := os.NewFile(uintptr(fd), fmt.Sprintf("/proc/self/fd/%d", fd))
	if _, err := f.Write(text); err != nil {
		f.Close()
		return nil, fmt.Errorf("write an in-memory file: %w", err)
	}
	return f, nil
}
