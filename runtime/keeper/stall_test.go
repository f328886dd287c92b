//go:build integration && long

package keeper_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

// freezableDisk mounts a new file system at dir.
func freezableDisk(t *testing.T, dir string) (freeze, thaw func()) {
	run := func(program string, args ...string) {
		if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", program, err, out)
		}
	}
	must.Succeed(t, os.Mkdir(dir, 0o755))
	run("mkfs.ext4", "-q", dir+".img", "64M")
	run("mount", "-o", "loop", dir+".img", dir)
	t.Cleanup(func() { run("umount", dir) })
	return func() { run("fsfreeze", "-f", dir) }, sync.OnceFunc(func() { run("fsfreeze", "-u", dir) })
}

func TestAFrozenDisk(t *testing.T) {
	t.Setenv("GOMAXPROCS", "1") // the keeper then has two write buffers, for which the third container waits
	ids := []string{"c0", "c1", "c2"}
	var sent []byte
	for i := range 30_000 {
		sent = fmt.Appendf(sent, "%-99d\n", i)
	}
	for name, keeperHangs := range map[string]bool{"leaves one marked gap": false, "loses nothing while the keeper hangs": true} {
		t.Run(name, func(t *testing.T) {
			dir := runDir(t)
			freeze, thaw := freezableDisk(t, filepath.Join(dir, "logs"))
			c := startKeeper(t, config(dir, discardLog()))
			for _, id := range ids {
				must.Succeed(t, c.Follow(t.Context(), logOf(dir, id)))
			}
			freeze()
			defer thaw()
			var apps sync.WaitGroup
			for _, id := range ids {
				out := openShim(t, logOf(dir, id).Stdout)
				must.Succeed(t, out.w.SetWriteDeadline(time.Now().Add(2*time.Minute)))
				apps.Go(func() {
					defer out.close()
					if err := out.write(1, sent, nil); err != nil {
						t.Error(err)
					}
				})
				must.Eventually(t, time.Minute, id+" is blocked", func() bool { return must.Get(c.OutputBlocked(t.Context(), id))(t) })
			}
			if keeperHangs {
				pid := must.Get(keeperPID(dir))(t)
				must.Succeed(t, syscall.Kill(pid, syscall.SIGSTOP))
				time.Sleep(16 * time.Second) // the hang's duration
				must.Succeed(t, syscall.Kill(pid, syscall.SIGCONT))
				time.Sleep(300 * time.Millisecond) // the keeper finds that its write has still not returned
				thaw()
			}
			apps.Wait()
			thaw()
			for _, id := range ids {
				must.Succeed(t, c.Forget(t.Context(), id))
				if lost := checkGap(t, logOf(dir, id).Path, sent); (lost == 0) != keeperHangs {
					t.Errorf("%s has lost %d bytes", id, lost)
				}
			}
		})
	}
}

func TestTheBacklogOfAnExitedContainerDelaysOnlyItsOwnRequests(t *testing.T) {
	dir := runDir(t)
	freeze, thaw := freezableDisk(t, filepath.Join(dir, "logs"))
	c := startKeeper(t, config(dir, discardLog()))
	l := logOf(dir, "c0")
	must.Succeed(t, c.Follow(t.Context(), l))
	var requests sync.WaitGroup
	defer requests.Wait()
	freeze()
	defer thaw()
	sent := bytes.Repeat([]byte("one line of output\n"), 20_000)
	out := openShim(t, l.Stdout)
	must.Succeed(t, out.w.SetWriteDeadline(time.Now().Add(time.Minute)))
	must.Succeed(t, out.write(1, sent, nil))
	out.close()
	for name, request := range map[string]func(context.Context, string) error{"Drain": c.Drain, "Forget": c.Forget} {
		requests.Go(func() {
			err := request(t.Context(), "c0")
			if got := logged(t, l.Path, "stdout"); err != nil || !bytes.Equal(got, sent) {
				t.Errorf("%s returned %v with %d of %d bytes in the log", name, err, len(got), len(sent))
			}
		})
	}
	time.Sleep(7 * time.Second) // the fault outlasts the keeper's drain timeout
	other := logOf(dir, "c1")
	other.Path = filepath.Join(dir, "other.log")
	must.Succeed(t, c.Follow(t.Context(), other))
}

// checkGap checks that a log lacks at most one run of whole lines, and reports exactly that many bytes.
func checkGap(t *testing.T, path string, sent []byte) (lost int) {
	_, _ = fmt.Sscanf(string(logged(t, path, "stderr")), "troupe-keeper: %d bytes of output lost", &lost) // there may be no gap
	got := logged(t, path, "stdout")
	gap := 0
	for line := range bytes.Lines(got) {
		if !bytes.HasPrefix(sent[gap:], line) {
			break
		}
		gap += len(line)
	}
	if !bytes.Equal(got[gap:], sent[gap+lost:]) || lost > 0 && sent[gap+lost-1] != '\n' {
		t.Errorf("%s has %d of %d bytes, and reports %d as lost; after the gap: %.200q", path, len(got), len(sent), lost, got[gap:])
	}
	return lost
}
