package diskprobe

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// Each probe blocks until the test sends its result. Only errors of a broken disk count as failures; a full disk or a
// lack of file descriptors does not. Responds starts the first probe. Status returns how long the current probe has
// run, and the last failure. If none is running, it returns 0 and starts the next one, which is due after interval.
func TestStallsAndFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results := make(chan error)
		defer close(results)
		p := New(func() error { return <-results })
		if p.Responds(time.Minute) {
			t.Error("a stalled disk responds")
		}
		if pending, err := p.Status(); pending != time.Minute || err != nil {
			t.Errorf("stalled: Status = %s, %v; want a minute and no error", pending, err)
		}
		for _, errno := range []unix.Errno{unix.EIO, unix.ENOSPC, unix.EROFS, unix.EMFILE} {
			results <- &os.PathError{Op: "write", Err: errno}
			time.Sleep(interval)
			if pending, err := p.Status(); pending != 0 || (err != nil) != (errno == unix.EIO || errno == unix.EROFS) {
				t.Errorf("after %v: Status = %s, %v; want 0, and an error only for EIO and EROFS", errno, pending, err)
			}
		}
	})
}
