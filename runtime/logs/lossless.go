package logs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// ErrIncomplete is the error of a lossless read that cannot continue.
var ErrIncomplete = errors.New("the output is incomplete, because the container's log was deleted before the client had read it")

// lockForReading holds a read lock on f until f is closed. On a file system without locks the keeper does not
// wait, and the reader still detects a loss.
func lockForReading(f *os.File) {
	_ = unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK})
}

// checkEnd fails a lossless read that has found no further file because the whole log was removed.
func (r *reader) checkEnd() error {
	if !r.options.Lossless {
		return nil
	}
	if newest, err := r.statNewest(); newest != nil || err != nil {
		return err
	}
	// The kernel remembers the last name of a deleted file.
	lastPath, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", r.file.Fd()))
	if wasRotated := strings.HasPrefix(filepath.Base(lastPath), r.name+"."); wasRotated {
		return ErrIncomplete
	}
	return err
}
