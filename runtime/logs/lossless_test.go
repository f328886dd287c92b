package logs

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// timePrefix+"0Z stdout F TEXT" (read_test.go) is a CRI log entry for one full line. Tail: -1 reads from the start, and
// closing Ended reports that the container has exited.

// stalling is a writer that calls meanwhile during its first write.
type stalling struct {
	bytes.Buffer
	meanwhile func()
}

func (s *stalling) Write(b []byte) (int, error) {
	s.meanwhile()
	return s.Buffer.Write(b)
}

// A lossless read, as for attach, must not skip output silently. While the client handles the first line, the log is
// rotated, which leaves a backlog, and then files are moved or deleted. Each rotation N renames the log to 0.log.N, and
// starts a new one with the line N.
func TestLosslessReadIsCompleteOrFails(t *testing.T) {
	removeAll := func(dir string) error { return os.RemoveAll(dir) }
	for name, c := range map[string]struct {
		rotations []string
		then      func(dir string) error
		want      string
		wantErr   error
	}{
		"moved with a backlog":      {[]string{"1", "2"}, func(dir string) error { return os.Rename(dir, dir+"-moved") }, "0\n1\n2\n", nil},
		"removed without a backlog": {nil, removeAll, "0\n", nil},
		"removed with a backlog":    {[]string{"1"}, removeAll, "0\n", ErrIncomplete},
		"overtaken by rotation": {[]string{"1", "2"}, func(dir string) error {
			return errors.Join(os.Remove(dir+"/0.log.1"), os.Remove(dir+"/0.log.2"))
		}, "0\n", ErrIncomplete},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, "0.log")
			appendFile(t, path, timePrefix+"0Z stdout F 0\n")
			ended := make(chan struct{})
			out := &stalling{meanwhile: sync.OnceFunc(func() {
				for _, n := range c.rotations {
					if err := os.Rename(path, path+"."+n); err != nil {
						t.Error(err)
					}
					appendFile(t, path, timePrefix+"0Z stdout F "+n+"\n")
				}
				if err := c.then(dir); err != nil {
					t.Error(err)
				}
				close(ended)
			})}
			err := Read(t.Context(), path, Options{Tail: -1, Follow: true, Ended: ended, Lossless: true}, out)
			if !errors.Is(err, c.wantErr) || out.String() != c.want {
				t.Errorf("got %q, %v; want %q, %v", out.String(), err, c.want, c.wantErr)
			}
		})
	}
}

// The reader locks the file so that rotation waits for it. It unlocks after stallTimeout, so that a stalled client
// cannot block the container forever.
func TestAStalledClientReleasesTheLogUntilItContinues(t *testing.T) {
	path := filepath.Join(t.TempDir(), "0.log")
	appendFile(t, path, strings.Repeat(timePrefix+"0Z stdout F "+strings.Repeat("x", 999)+"\n", 100))
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	synctest.Test(t, func(t *testing.T) {
		delays := []time.Duration{stallTimeout / 2, 2 * stallTimeout, 0} // of the first writes
		var locked []bool
		client := &stalling{meanwhile: func() {
			if len(locked) == len(delays) {
				return
			}
			time.Sleep(delays[len(locked)])
			lock := unix.Flock_t{Type: unix.F_WRLCK}
			if err := unix.FcntlFlock(file.Fd(), unix.F_OFD_GETLK, &lock); err != nil {
				t.Error(err)
			}
			locked = append(locked, lock.Type != unix.F_UNLCK)
		}}
		if err := Read(t.Context(), path, Options{Tail: -1, Lossless: true}, client); err != nil || client.Len() != 100_000 {
			t.Errorf("read %d bytes: %v", client.Len(), err)
		}
		if want := []bool{true, false, true}; !slices.Equal(locked, want) {
			t.Errorf("locked after delays of %v: %v, want %v", delays, locked, want)
		}
	})
}
