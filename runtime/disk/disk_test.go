//go:build integration

package disk

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

var quotas = flag.Bool("quota", false, "TMPDIR enforces project quotas")

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

var user = User{Pod: "one", Namespace: "default", Claim: "data"}

func nothing() error { return nil }

// newStore has the disk "a", of 32 MiB.
func newStore(t *testing.T) *Store {
	t.Helper()
	dir := t.TempDir()
	if !*quotas {
		dir = treetest.Dir(t)
	}
	s := Open(dir, fmt.Sprint("disk-test-", os.Getpid()), slog.New(slog.NewTextHandler(t.Output(), nil)))
	t.Cleanup(func() {
		must(t, s.Release(user.Pod))
		for _, r := range s.List() {
			must(t, s.Remove(r))
		}
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("left are %v", left)
		}
	})
	r, err := s.Make(Record{ID: "a", Size: 32 << 20})
	if must(t, err); (r.Project != 0) != *quotas {
		t.Fatalf("its project is %d", r.Project)
	}
	return s
}

// fill writes so many MiB, without the capability that lets root pass a quota of ext4.
func fill(s *Store, mebibytes int) error {
	f, err := os.Create(filepath.Join(s.Path("a"), "file"))
	if err != nil {
		return err
	}
	c := exec.Command("dd", "if=/dev/zero", "bs=1M", fmt.Sprint("count=", mebibytes), "conv=fsync")
	c.Stdout, c.SysProcAttr = f, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 1000}}
	return errors.Join(c.Run(), f.Close())
}

func TestADiskHoldsItsSizeAndGrows(t *testing.T) {
	s := newStore(t)
	must(t, s.Use("a", user, nothing), fill(s, 20))
	if used := s.List()[0].Used; used>>20 != 20 {
		t.Errorf("%d bytes are used", used)
	}
	if fill(s, 33) == nil {
		t.Error("it takes more than its size")
	}
	_, err := s.Grow("a", 80<<20)
	must(t, err, s.Release(user.Pod), s.Use("a", user, nothing), fill(s, 60))
	if r := s.List()[0]; r.Size != 80<<20 || fill(s, 81) == nil {
		t.Errorf("it is %+v, or takes more", r)
	}
}

func TestRoomIsGivenOnce(t *testing.T) {
	s := newStore(t)
	free, _, err := s.free()
	must(t, err)
	add := func(r Record) error { r.Size = free / 2; _, err := s.Make(r); return err }
	must(t, add(Record{ID: "b"}), add(Record{ID: "b"}), add(Record{ID: "thin", Thin: true}))
	_, err = s.Grow("a", free)
	if made := add(Record{ID: "c"}); !errors.Is(made, tree.ErrNoRoom) || !errors.Is(err, tree.ErrNoRoom) {
		t.Errorf("one more: %v; a larger one: %v", made, err)
	}
	must(t, s.Trim("b"), add(Record{ID: "c"}))
}

func TestWhatAPodHasHadIsNotReplaced(t *testing.T) {
	s := newStore(t)
	filling, filled := make(chan struct{}), make(chan error)
	go func() {
		filled <- s.Work(t.Context(), "a", Fill, func(ctx context.Context, _ *Work) error { close(filling); <-ctx.Done(); return ctx.Err() })
	}()
	<-filling
	must(t, s.Use("a", user, nothing))
	work := func(a Access) error {
		return s.Work(t.Context(), "a", a, func(context.Context, *Work) error { return nil })
	}
	for want, errs := range map[error][]error{
		ErrInterrupted: {<-filled},
		ErrInUse:       {work(ReadIdle), s.Remove(Record{ID: "a", Live: true})},
		ErrNotFound:    {s.Use("b", user, nothing)},
	} {
		for _, err := range errs {
			if !errors.Is(err, want) {
				t.Errorf("%v; want %v", err, want)
			}
		}
	}
	must(t, s.Release(user.Pod), s.Remove(Record{ID: "a"}), work(ReadIdle))
	if work(Fill) == nil || s.Remove(Record{ID: ".."}) == nil || s.Remove(Record{}) == nil {
		t.Error("it can be written over, or removed with all others")
	}
}

// A container has the file system, and the machine's own mount of it is gone.
func TestTheNextAgentFindsTheSameFileSystem(t *testing.T) {
	s := newStore(t)
	must(t, s.Use("a", user, nothing))
	f, err := os.Create(filepath.Join(s.Path("a"), "file"))
	must(t, err)
	defer f.Close()
	_ = unix.Unmount(filepath.Dir(s.Path("a")), unix.MNT_DETACH)
	next := Open(s.dir, s.cgroups, s.log)
	id, _ := next.Of(user)
	must(t, next.Use(id, user, func() error { return errors.New("it is given anew") }))
	_, err = f.WriteString("not synced")
	if text, _ := os.ReadFile(f.Name()); err != nil || string(text) != "not synced" {
		t.Errorf("it reads %q (%v)", text, err)
	}
}

func TestAPodIsPausedAndAlwaysGoesOn(t *testing.T) {
	s := newStore(t)
	group, file := cgroup.Path(s.cgroups, "guaranteed", string(user.Pod)), filepath.Join(s.Path("a"), "file")
	procs := filepath.Join("/sys/fs/cgroup/freezer", group, "cgroup.procs")
	if cgroup.Unified() {
		procs = strings.Replace(procs, "freezer/", "", 1)
	}
	pod := exec.Command("sh", "-ec", `echo $$ >"$0"; for i in $(seq 100000); do echo >>"$1"; sleep 0.001; done`, procs, file)
	must(t, s.Use("a", user, nothing), os.WriteFile(file, nil, 0o600), cgroup.Make(group, container.Resources{}), pod.Start())
	defer func() {
		must(t, pod.Process.Kill(), cgroup.Thaw(group))
		_ = pod.Wait()
		must(t, cgroup.Remove("/"+s.cgroups))
	}()
	writes := func(within time.Duration) bool {
		was, _ := os.ReadFile(file)
		for began := time.Now(); time.Since(began) < within; time.Sleep(time.Millisecond) {
			if is, _ := os.ReadFile(file); len(is) > len(was) {
				return true
			}
		}
		return false
	}
	pause := func(longest time.Duration, f func()) error {
		if !writes(time.Minute) {
			t.Fatal("it does not go on")
		}
		return s.Work(t.Context(), "a", Read, func(ctx context.Context, w *Work) error {
			return w.Pause(ctx, longest, func(context.Context) error { f(); return nil })
		})
	}
	must(t, pause(time.Minute, func() {
		if writes(200 * time.Millisecond) {
			t.Error("it writes in the pause")
		}
	}))
	if err := pause(100*time.Millisecond, func() { writes(time.Minute) }); err == nil || !strings.Contains(err.Error(), "longest-pause") {
		t.Errorf("a pause that is too long: %v", err)
	}
	must(t, cgroup.Freeze(t.Context(), group)) // and the agent dies
	Open(s.dir, s.cgroups, s.log)
	must(t, pause(time.Minute, func() {}))
}
