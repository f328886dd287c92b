package logs

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// ErrIncomplete is the error of a lossless read that cannot continue.
var ErrIncomplete = errors.New("the output is incomplete, because the container's log was deleted before the client had read it")

// stallTimeout is how long a client that accepts no data can pause a container's output. It is shorter than
// the 30 seconds after which a default liveness probe fails.
const stallTimeout = 20 * time.Second

// setLock takes or releases a read lock on f. On a file system without locks the keeper does not wait, and the
// reader still detects a loss.
func setLock(f *os.File, lockType int16) {
	_ = unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: lockType})
}

func lockForReading(f *os.File) { setLock(f, unix.F_RDLCK) }

// stallGuard releases a lossless reader's lock while a write to the client is stalled. A lost connection would
// otherwise block the container for minutes.
type stallGuard struct {
	client io.Writer
	reader *reader
}

func (g stallGuard) Write(b []byte) (int, error) {
	file, released := g.reader.file, make(chan struct{})
	timer := time.AfterFunc(stallTimeout, func() {
		setLock(file, unix.F_UNLCK)
		close(released)
	})
	n, err := g.client.Write(b)
	if stalled := !timer.Stop(); stalled {
		<-released
		lockForReading(file)
	}
	return n, err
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
