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
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
	"github.com/troupe-sh/troupe/runtime/disk/watchdog"
)

// A disk holds the data of one built-in volume: a directory with a size limit. Use mounts it for a pod, and Work runs
// a job on it, such as a backup (Read) or a restore (Fill). The limit comes from a loop-mounted image, or from a
// project quota with -quota.

var quotas = flag.Bool("quota", false, "TMPDIR enforces project quotas")

var cgroupParent = envtest.UniqueName()

// TestMain also serves as the watchdog, and as an agent that gets a signal during a pause.
func TestMain(m *testing.M) {
	var err error
	switch {
	case len(os.Args) > 1 && os.Args[1] == watchdog.Command:
		err = watchdog.Run(os.Args[2:])
	case len(os.Args) == 6 && os.Args[1] == "agent":
		s := Open(os.Args[2], os.Args[3], slog.Default())
		s.Watchdog = os.Executable
		longest, _ := time.ParseDuration(os.Args[4])
		signal, _ := strconv.Atoi(os.Args[5])
		err = s.Work(context.Background(), "a", Read, func(ctx context.Context, w *Work) error {
			return w.Pause(ctx, longest, func(context.Context) error {
				runtime.LockOSThread() // the signal stops this thread before the call returns
				return unix.Tgkill(os.Getpid(), unix.Gettid(), unix.Signal(signal))
			})
		})
	default:
		os.Exit(m.Run())
	}
	fmt.Fprint(os.Stderr, err)
}

var user = User{Pod: "one", Namespace: "default", Claim: "data"}

func noPreparation() error { return nil }

// newStore returns a Store with the 32 MiB disk "a".
func newStore(t *testing.T) *Store {
	t.Helper()
	dir := t.TempDir()
	if !*quotas {
		dir = treetest.Dir(t)
	}
	s := Open(dir, cgroupParent, slog.New(slog.NewTextHandler(t.Output(), nil)))
	t.Cleanup(func() {
		must.Succeed(t, s.Release(user.Pod))
		for _, r := range s.List() {
			must.Succeed(t, s.Remove(r))
		}
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("files remain after all disks were removed: %v", left)
		}
	})
	r, err := s.Make(Record{ID: "a", Size: 32 << 20})
	if must.Succeed(t, err); (r.Project != 0) != *quotas {
		t.Fatalf("the disk has the quota project %d, want one exactly with -quota", r.Project)
	}
	return s
}

// fill writes a file as an unprivileged user, because root can exceed an ext4 quota.
func fill(s *Store, mebibytes int) error {
	f, err := os.Create(filepath.Join(s.Path("a"), "file"))
	if err != nil {
		return err
	}
	c := exec.Command("dd", "if=/dev/zero", "bs=1M", fmt.Sprint("count=", mebibytes), "conv=fsync")
	c.Stdout, c.SysProcAttr = f, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 1000}}
	return errors.Join(c.Run(), f.Close())
}

func TestDiskEnforcesItsSizeAndGrows(t *testing.T) {
	s := newStore(t)
	must.Succeed(t, s.Use("a", user, noPreparation), fill(s, 20))
	if used := s.List()[0].Used; used>>20 != 20 {
		t.Errorf("%d bytes are used; want 20 MiB", used)
	}
	if fill(s, 33) == nil {
		t.Error("a write beyond the disk's size succeeded")
	}
	_, err := s.Grow("a", 80<<20)
	must.Succeed(t, err, s.Release(user.Pod), s.Use("a", user, noPreparation), fill(s, 60))
	if r := s.List()[0]; r.Size != 80<<20 || fill(s, 81) == nil {
		t.Errorf("record %+v, want an enforced size of 80 MiB", r)
	}
}

// A disk reserves its size, unless it is Thin or has been trimmed. Creating the same disk twice reserves it once. Each
// added disk has half of the free space. Two halves do not fit, because the host keeps a reserve against disk pressure.
func TestSpaceIsNotOvercommitted(t *testing.T) {
	s := newStore(t)
	free, _, err := s.freeSpace()
	must.Succeed(t, err)
	add := func(r Record) error { r.Size = free / 2; _, err := s.Make(r); return err }
	must.Succeed(t, add(Record{ID: "b"}), add(Record{ID: "b"}), add(Record{ID: "thin", Thin: true}))
	_, err = s.Grow("a", free)
	if makeErr := add(Record{ID: "c"}); !errors.Is(makeErr, tree.ErrNoRoom) || !errors.Is(err, tree.ErrNoRoom) {
		t.Errorf("Make: %v; Grow: %v; want ErrNoRoom from both", makeErr, err)
	}
	must.Succeed(t, s.Trim("b"), add(Record{ID: "c"}))
}

// A disk is Live once a pod has used it. That interrupts a running Fill, and forbids later ones. ReadIdle is a job that
// requires that no pod uses the disk.
func TestLiveDiskIsNotOverwritten(t *testing.T) {
	s := newStore(t)
	filling, filled := make(chan struct{}), make(chan error)
	go func() {
		filled <- s.Work(t.Context(), "a", Fill, func(ctx context.Context, _ *Work) error { close(filling); <-ctx.Done(); return ctx.Err() })
	}()
	<-filling
	must.Succeed(t, s.Use("a", user, noPreparation))
	work := func(a Access) error {
		return s.Work(t.Context(), "a", a, func(context.Context, *Work) error { return nil })
	}
	for want, errs := range map[error][]error{
		ErrInterrupted: {<-filled},
		ErrInUse:       {work(ReadIdle), s.Remove(Record{ID: "a", Live: true})},
		ErrNotFound:    {s.Use("b", user, noPreparation)},
	} {
		for _, err := range errs {
			if !errors.Is(err, want) {
				t.Errorf("%v; want %v", err, want)
			}
		}
	}
	// Remove silently keeps a live disk if the caller's record is not Live, so the job still finds it.
	must.Succeed(t, s.Release(user.Pod), s.Remove(Record{ID: "a"}), work(ReadIdle))
	if work(Fill) == nil || s.Remove(Record{ID: ".."}) == nil || s.Remove(Record{}) == nil {
		t.Error("Fill of a live disk or Remove of an invalid ID succeeded")
	}
}

// A container keeps the file system in use while the host's mount of it is gone.
func TestTheNextAgentFindsTheSameFileSystem(t *testing.T) {
	s := newStore(t)
	must.Succeed(t, s.Use("a", user, noPreparation))
	f, err := os.Create(filepath.Join(s.Path("a"), "file"))
	must.Succeed(t, err)
	defer f.Close()
	_ = unix.Unmount(filepath.Dir(s.Path("a")), unix.MNT_DETACH)
	next := Open(s.dir, s.cgroupParent, s.log)
	id, _ := next.Of(user)
	must.Succeed(t, next.Use(id, user, func() error { return errors.New("the disk was prepared again") }))
	_, err = f.WriteString("not synced")
	if text, _ := os.ReadFile(f.Name()); err != nil || string(text) != "not synced" {
		t.Errorf("read %q, %v; want the unsynced write", text, err)
	}
}

// A backup freezes the pods of a disk. They must resume when it finishes, exceeds its time limit or is left over from
// an earlier agent. If the agent is stopped or killed, a watchdog process thaws them.
func TestPausedPodAlwaysResumes(t *testing.T) {
	s := newStore(t)
	group, file := cgroup.Path(s.cgroupParent, "guaranteed", string(user.Pod)), filepath.Join(s.Path("a"), "file")
	procs := filepath.Join("/sys/fs/cgroup/freezer", group, "cgroup.procs")
	if cgroup.Unified() {
		procs = strings.Replace(procs, "freezer/", "", 1)
	}
	pod := exec.Command("sh", "-ec", `echo $$ >"$0"; for i in $(seq 100000); do echo >>"$1"; sleep 0.001; done`, procs, file)
	must.Succeed(t, s.Use("a", user, noPreparation), os.WriteFile(file, nil, 0o600), cgroup.Make(group, container.Resources{}), pod.Start())
	defer func() {
		must.Succeed(t, pod.Process.Kill(), cgroup.Thaw(group))
		_ = pod.Wait()
		must.Succeed(t, cgroup.Remove("/"+s.cgroupParent))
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
			t.Fatal("the pod is not running")
		}
		return s.Work(t.Context(), "a", Read, func(ctx context.Context, w *Work) error {
			return w.Pause(ctx, longest, func(context.Context) error { f(); return nil })
		})
	}
	must.Succeed(t, pause(time.Minute, func() {
		if writes(200 * time.Millisecond) {
			t.Error("the pod wrote while it was paused")
		}
	}))
	if err := pause(100*time.Millisecond, func() { writes(time.Minute) }); err == nil || !strings.Contains(err.Error(), "longest-pause") {
		t.Errorf("a pause that is too long: %v", err)
	}
	must.Succeed(t, cgroup.Freeze(t.Context(), group)) // as if the agent had died during a pause
	Open(s.dir, s.cgroupParent, s.log)
	s.Watchdog = os.Executable
	must.Succeed(t, pause(time.Minute, func() {}))

	self, err := os.Executable()
	must.Succeed(t, err)
	// A stopped agent's pause ends at its time limit. A killed agent's pause must end without waiting for the limit.
	for signal, longest := range map[unix.Signal]string{unix.SIGSTOP: "1s", unix.SIGKILL: "1h"} {
		var output strings.Builder
		agent := exec.Command(self, "agent", s.dir, s.cgroupParent, longest, strconv.Itoa(int(signal)))
		agent.Stderr = &output
		must.Succeed(t, agent.Start())
		for errors.Is(unix.Waitid(unix.P_PID, agent.Process.Pid, &unix.Siginfo{}, unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil), unix.EINTR) {
			continue
		}
		if !writes(time.Minute) {
			t.Errorf("the pod stays frozen after the agent got %s", unix.SignalName(signal))
		}
		_ = agent.Process.Signal(unix.SIGCONT)
		if _ = agent.Wait(); signal == unix.SIGSTOP && !strings.Contains(output.String(), "longest-pause") {
			t.Errorf("a pause during which the pod ran ended with: %s", &output)
		}
	}
}

// fstrim punches holes in the image, and a periodic check must allocate all 32 MiB again. Space that Store.Trim has
// returned on purpose must stay free.
func TestSpaceIsReservedAgainAfterFstrim(t *testing.T) {
	if *quotas {
		t.Skip("a quota reserves no blocks")
	}
	s := newStore(t)
	i := s.disks["a"].backend()
	s.checkEvery = 10 * time.Millisecond
	must.Succeed(t, s.Use("a", user, noPreparation), i.trim()) // the ioctl of fstrim
	for began := time.Now(); i.allocated() < 32<<20; time.Sleep(s.checkEvery) {
		if time.Since(began) > time.Minute {
			t.Fatalf("%d bytes are reserved after fstrim", i.allocated())
		}
	}
	must.Succeed(t, s.Release(user.Pod), s.Trim("a"))
	s.restoreReservation(s.disks["a"])
	if allocated := i.allocated(); allocated > 16<<20 {
		t.Errorf("%d bytes are reserved for a deleted volume", allocated)
	}
}
