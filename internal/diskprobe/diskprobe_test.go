package diskprobe

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestStallsAndFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results := make(chan error)
		defer close(results)
		p := New(func() error { return <-results })
		if p.Responds(time.Minute) {
			t.Error("a stalled disk responds")
		}
		if pending, err := p.Status(); pending != time.Minute || err != nil {
			t.Errorf("stalled: %s, %v", pending, err)
		}
		for _, errno := range []unix.Errno{unix.EIO, unix.ENOSPC, unix.EROFS, unix.EMFILE} {
			results <- &os.PathError{Op: "write", Err: errno}
			time.Sleep(interval)
			if pending, err := p.Status(); pending != 0 || (err != nil) != (errno == unix.EIO || errno == unix.EROFS) {
				t.Errorf("after %v: %s, %v", errno, pending, err)
			}
		}
	})
}
