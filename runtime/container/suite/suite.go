// Package suite is the contract test suite for implementations of the container runtime
// interface, including the fake. It also provides the test environment for real
// runtimes.
package suite

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"path"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Subject is a runtime to be tested, with one image.
type Subject struct {
	Runtime container.Runtime
	// Again returns the runtime as a restarted agent would see it.
	Again func(t *testing.T) container.Runtime
	// Image is the name of a present image with /bin/sh.
	Image string
	// Archive is an image archive with Archived in it, another image than Image.
	Archive func(t *testing.T) io.Reader
	// Offer publishes an image with /bin/sh as REPOSITORY:TAG and returns its full name. Pulling it requires auth,
	// unless that is zero. Each version is a different image.
	Offer func(t *testing.T, repoTag, version string, auth container.Auth) string
	// Break removes a part of a sandbox without the runtime's knowledge.
	Break func(t *testing.T, sandbox string)
	// Tear leaves a created container as if the runtime had crashed while starting it.
	Tear func(t *testing.T, container string)
}

// Archived is the name of the image in Subject.Archive, in short and in full.
const (
	Archived     = "suite/other:1"
	ArchivedFull = "docker.io/suite/other:1"
)

// Commands that the suite runs in containers. They are exported so that a fake runtime can recognize them.
var (
	Forever  = []string{"/bin/sh", "-c", "while :; do sleep 1; done"}
	Exit3    = []string{"/bin/sh", "-c", "exit 3"}
	OnTERM7  = []string{"/bin/sh", "-c", "trap 'exit 7' TERM; while :; do sleep 0.01; done"}
	Missing  = []string{"/does/not/exist"}
	Complain = []string{"/bin/sh", "-c", "cat; echo bad >&2; exit 5"} // copies stdin to stdout
)

// Network is what the suite configures.
var Network = container.Network{
	PodCIDR: netip.MustParsePrefix("10.88.3.0/24"), ClusterCIDR: netip.MustParsePrefix("10.88.0.0/16"),
}

// waitTimeout limits every wait in the suite.
const waitTimeout = 3 * time.Minute

// fixture is one test case's runtime, with the events that it has emitted.
type fixture struct {
	*testing.T
	Subject
	ctx          context.Context
	mu           sync.Mutex
	events       []container.Event
	eventArrived chan struct{}
}

// Run runs the suite. fresh must return a runtime that contains only Subject.Image.
func Run(t *testing.T, fresh func(t *testing.T) Subject) {
	for _, c := range []struct {
		name string
		test func(*fixture)
	}{
		{"every method is idempotent", idempotence},
		{"a container reports its exit code", endsWithCode},
		{"signals reach the first process", signals},
		{"a container reports its stop signal and grace period", stopSignals},
		{"a container sees the processes of another", targets},
		{"a running container is killed and removed", removeRunning},
		{"a command that does not exist is invalid", missingCommand},
		{"unknown IDs and names", unknown},
		{"calls out of order fail", order},
		{"a restarted agent adopts sandboxes and containers", adoption},
		{"a broken sandbox is repaired", sandboxRepair},
		{"a running sandbox gets IPv6", gainsIPv6},
		{"an interrupted start can be retried", interruptedStart},
		{"removing a sandbox removes its containers", removeSandbox},
		{"processes executed in a container", execute},
		{"disabled stdin and closed ports are refused", refused},
		{"images are imported and removed", images},
		{"images are pulled", pulls},
		{"pull errors and credentials", refusals},
		{"usage covers only running containers", usage},
		{"CPU and memory are resized in place", resources},
		{"a sandbox shrinks below the limit of an exited container", shrinksAfterExit},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 4*waitTimeout)
			defer cancel()
			s := &fixture{T: t, Subject: fresh(t), ctx: ctx, eventArrived: make(chan struct{}, 1)}
			must.Succeed(s, s.Runtime.Configure(ctx, Network))
			unsubscribe := s.Runtime.Subscribe(s.recordEvent)
			defer unsubscribe()
			c.test(s)
		})
	}
}

// wantError checks that err wraps want.
func (s *fixture) wantError(what string, err, want error) {
	s.Helper()
	if !errors.Is(err, want) {
		s.Errorf("%s: got error %v, want %q", what, err, want)
	}
}

func (s *fixture) recordEvent(e container.Event) {
	s.mu.Lock()
	s.events = append(s.events, e)
	s.mu.Unlock()
	select {
	case s.eventArrived <- struct{}{}:
	default:
	}
}

// awaitEvent waits for an event and returns it.
func (s *fixture) awaitEvent(kind container.EventKind, id string) container.Event {
	s.Helper()
	deadline := time.After(waitTimeout)
	for {
		s.mu.Lock()
		i := slices.IndexFunc(s.events, func(e container.Event) bool { return e.Kind == kind && e.ContainerID == id })
		var e container.Event
		if i >= 0 {
			e = s.events[i]
		}
		seen := slices.Clone(s.events)
		s.mu.Unlock()
		if i >= 0 {
			return e
		}
		select {
		case <-s.eventArrived:
		case <-deadline:
			s.Fatalf("no event of kind %d for %s; got %+v", kind, id, seen)
		}
	}
}

func (s *fixture) countEvents(kind container.EventKind, id string) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.events {
		if e.Kind == kind && e.ContainerID == id {
			n++
		}
	}
	return n
}

func pod(id string) container.SandboxSpec {
	return container.SandboxSpec{ID: id, Pod: container.Pod{Namespace: "default", Name: "pod-" + id, UID: id}, Hostname: "pod-" + id, QOS: "Burstable"}
}

func (s *fixture) sandbox(id string) container.Sandbox {
	s.Helper()
	sb, err := s.Runtime.RunSandbox(s.ctx, pod(id))
	must.Succeed(s, err)
	return sb
}

func (s *fixture) spec(sandbox, id string, command []string) container.Spec {
	return container.Spec{
		ID: id, Sandbox: sandbox, Pod: pod(sandbox).Pod, Name: "main", Attempt: 2, Hash: "abc", Image: s.Image, Command: command,
	}
}

func (s *fixture) start(sandbox, id string, command []string) {
	s.Helper()
	must.Succeed(s, s.Runtime.Create(s.ctx, s.spec(sandbox, id, command)))
	must.Succeed(s, s.Runtime.Start(s.ctx, id))
}

func (s *fixture) container(id string) container.Container {
	s.Helper()
	c, err := s.Runtime.Container(s.ctx, id)
	must.Succeed(s, err)
	return c
}

func idempotence(s *fixture) {
	first := s.sandbox("p1")
	if again := s.sandbox("p1"); !reflect.DeepEqual(again, first) {
		s.Errorf("sandbox %+v, then %+v", first, again)
	}
	if !first.Ready || !Network.PodCIDR.Contains(first.Addr) || first.Pod != pod("p1").Pod {
		s.Errorf("sandbox %+v", first)
	}
	for range 2 {
		must.Succeed(s, s.Runtime.Configure(s.ctx, Network))
		must.Succeed(s, s.Runtime.Create(s.ctx, s.spec("p1", "c1", OnTERM7)))
	}
	if c := s.container("c1"); c.State != container.Created || c.CreatedAt.IsZero() || !c.StartedAt.IsZero() {
		s.Errorf("created: %+v", c)
	}
	must.Succeed(s, s.Runtime.Start(s.ctx, "c1"))
	pid := s.container("c1").PID
	must.Succeed(s, s.Runtime.Start(s.ctx, "c1"))
	if c := s.container("c1"); c.State != container.Running || c.PID != pid || pid == 0 {
		s.Errorf("started twice: %+v, PID was %d", c, pid)
	}
	for range 2 {
		must.Succeed(s, s.Runtime.Signal(s.ctx, "c1", syscall.SIGKILL))
		s.awaitEvent(container.ContainerExited, "c1")
	}
	for range 2 {
		must.Succeed(s, s.Runtime.Remove(s.ctx, "c1"))
	}
	s.awaitEvent(container.Removed, "c1")
	for range 2 {
		must.Succeed(s, s.Runtime.RemoveSandbox(s.ctx, "p1"))
	}
	s.awaitEvent(container.Removed, "p1")
	if n := s.countEvents(container.ContainerExited, "c1"); n != 1 {
		s.Errorf("got %d exit events, want 1", n)
	}
	sandboxes, err := s.Runtime.Sandboxes(s.ctx)
	must.Succeed(s, err)
	all, err := s.Runtime.Containers(s.ctx)
	must.Succeed(s, err)
	if len(sandboxes)+len(all) > 0 {
		s.Errorf("sandboxes or containers remain after removal: %+v, %+v", sandboxes, all)
	}
}

func endsWithCode(s *fixture) {
	s.sandbox("p1")
	s.start("p1", "c1", Exit3)
	e := s.awaitEvent(container.ContainerExited, "c1")
	if e.ExitCode != 3 || e.At.IsZero() {
		s.Errorf("event %+v", e)
	}
	c := s.container("c1")
	if c.State != container.Exited || !c.ExitKnown || c.ExitCode != 3 || c.OOMKilled || c.StartedAt.IsZero() || c.FinishedAt.Before(c.StartedAt.Add(-time.Second)) {
		s.Errorf("wrong status after exit with code 3: %+v", c)
	}
	if c.Sandbox != "p1" || c.Pod != pod("p1").Pod || c.Name != "main" || c.Attempt != 2 || c.Hash != "abc" || c.Image != s.Image || !strings.HasPrefix(c.ImageID, "sha256:") {
		s.Errorf("container does not match its spec: %+v", c)
	}
	s.wantError("start an exited container", s.Runtime.Start(s.ctx, "c1"), container.ErrNotReady)
	must.Succeed(s, s.Runtime.Signal(s.ctx, "c1", syscall.SIGTERM))
	all, err := s.Runtime.Containers(s.ctx)
	must.Succeed(s, err)
	c.OwnImage = nil // only Container sets it
	if len(all) != 1 || !cmp.Equal(all[0], c) {
		s.Errorf("Containers and Container differ: %s", cmp.Diff(all, []container.Container{c}))
	}
}

func signals(s *fixture) {
	s.sandbox("p1")
	s.start("p1", "c1", OnTERM7)
	s.start("p1", "c2", Forever)
	s.awaitTERMHandler("c1")
	must.Succeed(s, s.Runtime.Signal(s.ctx, "c1", syscall.SIGTERM))
	if e := s.awaitEvent(container.ContainerExited, "c1"); e.ExitCode != 7 {
		s.Errorf("on SIGTERM: %+v", e)
	}
	must.Succeed(s, s.Runtime.Signal(s.ctx, "c2", syscall.SIGKILL))
	if e := s.awaitEvent(container.ContainerExited, "c2"); e.ExitCode != 137 {
		s.Errorf("on SIGKILL: %+v", e)
	}
	if c := s.container("c2"); c.ExitCode != 137 || c.OOMKilled {
		s.Errorf("killed: %+v", c)
	}
}

func stopSignals(s *fixture) {
	s.sandbox("p1")
	for id, want := range map[string]syscall.Signal{"c1": syscall.SIGUSR1, "c2": syscall.Signal(37)} { // 37 is a real-time signal
		spec := s.spec("p1", id, Forever)
		spec.StopSignal, spec.Grace = want, time.Minute
		must.Succeed(s, s.Runtime.Create(s.ctx, spec))
		if got := s.container(id).StopSignal; got != want {
			s.Errorf("stop signal %d, want %d", got, want)
		}
		if got := s.container(id).Grace; got != spec.Grace {
			s.Errorf("grace period %v, want %v", got, spec.Grace)
		}
	}
}

func targets(s *fixture) {
	s.sandbox("p1")
	debugger := s.spec("p1", "look", Forever)
	debugger.Name, debugger.Target = "look", "main"
	s.wantError("create without the target container", s.Runtime.Create(s.ctx, debugger), container.ErrNoTarget)
	must.Succeed(s, s.Runtime.Create(s.ctx, s.spec("p1", "c1", Forever)))
	s.wantError("create before the target starts", s.Runtime.Create(s.ctx, debugger), container.ErrNoTarget)
	must.Succeed(s, s.Runtime.Start(s.ctx, "c1"))
	must.Succeed(s, s.Runtime.Create(s.ctx, debugger))
	// The target is replaced before this container starts.
	must.Succeed(s, s.Runtime.Remove(s.ctx, "c1"))
	s.wantError("create after the target was removed", s.Runtime.Create(s.ctx, debugger), container.ErrNoTarget)
	s.start("p1", "c2", Forever)
	must.Succeed(s, s.Runtime.Create(s.ctx, debugger))
	must.Succeed(s, s.Runtime.Start(s.ctx, "look"))
	if c := s.container("look"); c.State != container.Running {
		s.Errorf("want state Running, got %+v", c)
	}
	must.Succeed(s, s.Runtime.Signal(s.ctx, "c2", syscall.SIGKILL))
	s.awaitEvent(container.ContainerExited, "c2")
	if e := s.awaitEvent(container.ContainerExited, "look"); e.ExitCode != 137 {
		s.Errorf("want exit code 137 after the target exited, got %+v", e)
	}
}

// awaitTERMHandler waits until OnTERM7 has installed its trap, which sets bit 0x4000 (SIGTERM) of SigCgt.
func (s *fixture) awaitTERMHandler(id string) {
	s.Helper()
	for deadline := time.Now().Add(waitTimeout); ; {
		code, err := s.Runtime.Exec(s.ctx, id, container.ExecSpec{Command: []string{"/bin/sh", "-c", "grep -q '^SigCgt:.*[4567cdef]...$' /proc/1/status"}})
		must.Succeed(s, err)
		if code == 0 {
			return
		}
		if time.Now().After(deadline) {
			s.Fatal("timed out waiting for the SIGTERM handler")
		}
	}
}

func removeRunning(s *fixture) {
	s.sandbox("p1")
	s.start("p1", "c1", Forever)
	must.Succeed(s, s.Runtime.Remove(s.ctx, "c1"))
	if e := s.awaitEvent(container.ContainerExited, "c1"); e.ExitCode != 137 {
		s.Errorf("event %+v", e)
	}
	s.awaitEvent(container.Removed, "c1")
	_, err := s.Runtime.Container(s.ctx, "c1")
	s.wantError("get a removed container", err, container.ErrNotFound)
	s.start("p1", "c1", Exit3) // the same ID again
	s.awaitEvent(container.ContainerExited, "c1")
}

func missingCommand(s *fixture) {
	s.sandbox("p1")
	must.Succeed(s, s.Runtime.Create(s.ctx, s.spec("p1", "c1", Missing)))
	err := s.Runtime.Start(s.ctx, "c1")
	s.wantError("start", err, container.ErrInvalid)
	if err != nil && !strings.Contains(err.Error(), Missing[0]) {
		s.Errorf("the error does not name the command: %v", err)
	}
	if c := s.container("c1"); c.State != container.Created {
		s.Errorf("want state Created after a failed start, got %+v", c)
	}
	must.Succeed(s, s.Runtime.Remove(s.ctx, "c1"))
}

func unknown(s *fixture) {
	must.Succeed(s, s.Runtime.Remove(s.ctx, "nothing"))
	must.Succeed(s, s.Runtime.RemoveSandbox(s.ctx, "nothing"))
	s.wantError("start", s.Runtime.Start(s.ctx, "nothing"), container.ErrNotFound)
	s.wantError("signal", s.Runtime.Signal(s.ctx, "nothing", syscall.SIGTERM), container.ErrNotFound)
	_, err := s.Runtime.Stdin(s.ctx, "nothing")
	s.wantError("standard input", err, container.ErrNotFound)
	_, err = s.Runtime.Dial(s.ctx, "nothing", 80)
	s.wantError("connection", err, container.ErrNotFound)
	s.wantError("end of input", s.Runtime.CloseStdin(s.ctx, "nothing"), container.ErrNotFound)
	s.wantError("resize", s.Runtime.Resize(s.ctx, "nothing", container.Size{Width: 80, Height: 25}), container.ErrNotFound)
	_, err = s.Runtime.Container(s.ctx, "nothing")
	s.wantError("container", err, container.ErrNotFound)
	_, err = s.Runtime.Exec(s.ctx, "nothing", container.ExecSpec{Command: Exit3})
	s.wantError("exec", err, container.ErrNotFound)
	_, err = s.Runtime.Image(s.ctx, "nothing")
	s.wantError("image", err, container.ErrNotFound)
	s.wantError("remove image", s.Runtime.RemoveImage(s.ctx, "nothing"), container.ErrNotFound)
	_, err = s.Runtime.Image(s.ctx, "Not A Name")
	if !errors.Is(err, container.ErrInvalid) && !errors.Is(err, container.ErrNotFound) {
		s.Errorf("malformed image name: got %v, want ErrInvalid or ErrNotFound", err)
	}
	v, err := s.Runtime.Version(s.ctx)
	must.Succeed(s, err)
	if !strings.Contains(v, "://") {
		s.Errorf("version %q", v)
	}
}

func order(s *fixture) {
	s.wantError("create without a sandbox", s.Runtime.Create(s.ctx, s.spec("p1", "c1", Forever)), container.ErrNotReady)
	s.sandbox("p1")
	spec := s.spec("p1", "c1", Forever)
	spec.Image = "absent"
	s.wantError("create without an image", s.Runtime.Create(s.ctx, spec), container.ErrNotFound)
	must.Succeed(s, s.Runtime.Create(s.ctx, s.spec("p1", "c1", Forever)))
	_, err := s.Runtime.Exec(s.ctx, "c1", container.ExecSpec{Command: Exit3})
	s.wantError("exec before the start", err, container.ErrNotReady)
	must.Succeed(s, s.Runtime.Signal(s.ctx, "c1", syscall.SIGTERM))
	if c := s.container("c1"); c.State != container.Created {
		s.Errorf("signalled before its start: %+v", c)
	}
}

func adoption(s *fixture) {
	before := s.sandbox("p1")
	s.start("p1", "c1", Forever)
	s.start("p1", "c2", Exit3)
	must.Succeed(s, s.Runtime.Create(s.ctx, s.spec("p1", "c3", Exit3)))
	s.awaitEvent(container.ContainerExited, "c2")
	containersBefore, err := s.Runtime.Containers(s.ctx)
	must.Succeed(s, err)

	restarted := s.Again(s.T)
	must.Succeed(s, restarted.Configure(s.ctx, Network))
	unsubscribe := restarted.Subscribe(s.recordEvent)
	defer unsubscribe()
	containersAfter, err := restarted.Containers(s.ctx)
	must.Succeed(s, err)
	if !cmp.Equal(containersAfter, containersBefore) || len(containersAfter) != 3 {
		s.Errorf("containers: %s", cmp.Diff(containersBefore, containersAfter))
	}
	sandboxes, err := restarted.Sandboxes(s.ctx)
	must.Succeed(s, err)
	if len(sandboxes) != 1 || !reflect.DeepEqual(sandboxes[0], before) {
		s.Errorf("sandboxes %+v, was %+v", sandboxes, before)
	}
	same, err := restarted.RunSandbox(s.ctx, pod("p1"))
	must.Succeed(s, err)
	if !reflect.DeepEqual(same, before) {
		s.Errorf("sandbox %+v, was %+v", same, before)
	}
	must.Succeed(s, restarted.Start(s.ctx, "c1"))
	must.Succeed(s, restarted.Create(s.ctx, s.spec("p1", "c3", Exit3)))
	must.Succeed(s, restarted.Start(s.ctx, "c3"))
	s.awaitEvent(container.ContainerExited, "c3")
	must.Succeed(s, restarted.Signal(s.ctx, "c1", syscall.SIGKILL))
	s.awaitEvent(container.ContainerExited, "c1")
	must.Succeed(s, restarted.RemoveSandbox(s.ctx, "p1"))
}

func sandboxRepair(s *fixture) {
	before := s.sandbox("p1")
	s.Break(s.T, "p1")
	sandboxes, err := s.Runtime.Sandboxes(s.ctx)
	must.Succeed(s, err)
	if len(sandboxes) != 1 || sandboxes[0].Ready {
		s.Errorf("want one sandbox that is not ready, got %+v", sandboxes)
	}
	s.wantError("create in a broken sandbox", s.Runtime.Create(s.ctx, s.spec("p1", "c1", Forever)), container.ErrNotReady)
	if after := s.sandbox("p1"); !reflect.DeepEqual(after, before) {
		s.Errorf("repaired sandbox is %+v, want %+v", after, before)
	}
	s.start("p1", "c1", Exit3)
	s.awaitEvent(container.ContainerExited, "c1")
}

// gainsIPv6 enables IPv6 while a pod is running. The runtime must emit a Gap event, which tells subscribers to
// list the sandboxes again, and must add the address without stopping the container.
func gainsIPv6(s *fixture) {
	before := s.sandbox("p1")
	s.start("p1", "c1", Forever)
	dual := Network
	dual.PodCIDR6, dual.ClusterCIDR6 = netip.MustParsePrefix("fd88:0:0:3::/64"), netip.MustParsePrefix("fd88::/56")
	must.Succeed(s, s.Runtime.Configure(s.ctx, dual))
	s.awaitEvent(container.Gap, "")
	sandboxes, err := s.Runtime.Sandboxes(s.ctx)
	must.Succeed(s, err)
	if len(sandboxes) != 1 || !sandboxes[0].Ready || !sandboxes[0].LacksIPv6 || sandboxes[0].Addr6.IsValid() {
		s.Errorf("before AddIPv6: %+v", sandboxes)
	}
	after, err := s.Runtime.AddIPv6(s.ctx, "p1")
	want := before
	want.Addr6 = dual.IPv6Of(before.Addr)
	if err != nil || !reflect.DeepEqual(after, want) || s.container("c1").State != container.Running {
		s.Errorf("after AddIPv6: %+v, %v; want %+v", after, err, want)
	}
	if next := s.sandbox("p2"); !dual.PodCIDR6.Contains(next.Addr6) || next.LacksIPv6 {
		s.Errorf("a new sandbox: %+v", next)
	}
	_, err = s.Runtime.AddIPv6(s.ctx, "unknown")
	s.wantError("IPv6 for an unknown sandbox", err, container.ErrNotReady)
}

func interruptedStart(s *fixture) {
	s.sandbox("p1")
	for _, id := range []string{"c1", "c2"} {
		must.Succeed(s, s.Runtime.Create(s.ctx, s.spec("p1", id, Forever)))
		s.Tear(s.T, id)
		if c := s.container(id); c.State != container.Created {
			s.Errorf("want state Created after an interrupted start, got %+v", c)
		}
	}
	must.Succeed(s, s.Runtime.Start(s.ctx, "c1"))
	if c := s.container("c1"); c.State != container.Running {
		s.Errorf("want state Running, got %+v", c)
	}
	must.Succeed(s, s.Runtime.Remove(s.ctx, "c2"))
	s.start("p1", "c2", Exit3)
	s.awaitEvent(container.ContainerExited, "c2")
	must.Succeed(s, s.Runtime.RemoveSandbox(s.ctx, "p1"))
}

func removeSandbox(s *fixture) {
	s.sandbox("p1")
	s.sandbox("p2")
	s.start("p1", "c1", Forever)
	s.start("p1", "c2", Forever)
	s.start("p2", "c3", Forever)
	must.Succeed(s, s.Runtime.RemoveSandbox(s.ctx, "p1"))
	for _, id := range []string{"c1", "c2", "p1"} {
		s.awaitEvent(container.Removed, id)
	}
	all, err := s.Runtime.Containers(s.ctx)
	must.Succeed(s, err)
	if len(all) != 1 || all[0].ID != "c3" || all[0].State != container.Running {
		s.Errorf("want only c3 running, got %+v", all)
	}
}

func execute(s *fixture) {
	s.sandbox("p1")
	s.start("p1", "c1", Forever)
	var out, bad bytes.Buffer
	code, err := s.Runtime.Exec(s.ctx, "c1", container.ExecSpec{
		Command: Complain, Stdin: strings.NewReader("hello"), Stdout: &out, Stderr: &bad,
	})
	if err != nil || code != 5 || out.String() != "hello" || bad.String() != "bad\n" {
		s.Errorf("code %d, out %q, err %q, %v", code, &out, &bad, err)
	}
	_, err = s.Runtime.Exec(s.ctx, "c1", container.ExecSpec{Command: Missing})
	s.wantError("exec of a missing command", err, container.ErrInvalid)
	ctx, cancel := context.WithTimeout(s.ctx, 100*time.Millisecond)
	defer cancel()
	_, err = s.Runtime.Exec(ctx, "c1", container.ExecSpec{Command: Forever})
	s.wantError("exec past its deadline", err, context.DeadlineExceeded)
	_, err = s.Runtime.Exec(s.ctx, "c1", container.ExecSpec{Command: Forever, Timeout: 100 * time.Millisecond})
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, container.ErrGone) {
		s.Errorf("exec past its timeout: got %v, want DeadlineExceeded without ErrGone", err)
	}
	if n := s.countEvents(container.ContainerExited, "c1"); n > 0 || s.container("c1").State != container.Running {
		s.Errorf("exec stopped the container (%d exit events)", n)
	}
}

func refused(s *fixture) {
	s.sandbox("p1")
	s.start("p1", "c1", Forever)
	_, err := s.Runtime.Stdin(s.ctx, "c1")
	s.wantError("standard input without Spec.Stdin", err, container.ErrInvalid)
	_, err = s.Runtime.Dial(s.ctx, "p1", 80)
	s.wantError("dial a closed port", err, syscall.ECONNREFUSED)
	spec := s.spec("p1", "c2", Forever)
	spec.Stdin = true
	must.Succeed(s, s.Runtime.Create(s.ctx, spec))
	_, err = s.Runtime.Stdin(s.ctx, "c2")
	s.wantError("standard input before the start", err, container.ErrNotReady)
	must.Succeed(s, s.Runtime.Start(s.ctx, "c2"))
	in, err := s.Runtime.Stdin(s.ctx, "c2")
	must.Succeed(s, err)
	_, err = io.WriteString(in, "hello")
	must.Succeed(s, err)
	must.Succeed(s, in.Close())
}

func images(s *fixture) {
	before, err := s.Runtime.Images(s.ctx)
	must.Succeed(s, err)
	for range 2 {
		imported, err := s.Runtime.Import(s.ctx, s.Archive(s.T))
		must.Succeed(s, err)
		if len(imported) != 1 || !slices.Equal(imported[0].Names, []string{ArchivedFull}) || imported[0].Size == 0 {
			s.Fatalf("imported %+v", imported)
		}
	}
	img, err := s.Runtime.Image(s.ctx, Archived)
	must.Succeed(s, err)
	if len(img.Digests) != 1 || !strings.HasPrefix(img.Digests[0], "docker.io/suite/other@sha256:") {
		s.Fatalf("digests %v", img.Digests)
	}
	for _, name := range []string{ArchivedFull, img.ID, img.Digests[0]} {
		if same, err := s.Runtime.Image(s.ctx, name); err != nil || !cmp.Equal(same, img) {
			s.Errorf("by %s: %+v, %v", name, same, err)
		}
	}
	all, err := s.Runtime.Images(s.ctx)
	must.Succeed(s, err)
	if len(all) != len(before)+1 || !slices.IsSortedFunc(all, func(a, b container.Image) int { return strings.Compare(a.ID, b.ID) }) {
		s.Errorf("images %+v", all)
	}
	s.sandbox("p1")
	spec := s.spec("p1", "c1", Exit3)
	spec.Image = Archived
	spec.Mounts = []container.Mount{{Image: "absent", ContainerPath: "/files"}}
	s.wantError("create without an image that it mounts", s.Runtime.Create(s.ctx, spec), container.ErrNotFound)
	spec.Mounts[0].Image = Archived
	must.Succeed(s, s.Runtime.Create(s.ctx, spec))
	if c := s.container("c1"); !slices.Equal(c.Mounted, []string{img.ID}) {
		s.Errorf("it mounts %v", c.Mounted)
	}
	must.Succeed(s, s.Runtime.RemoveImage(s.ctx, Archived))
	s.wantError("removed twice", s.Runtime.RemoveImage(s.ctx, Archived), container.ErrNotFound)
	must.Succeed(s, s.Runtime.Start(s.ctx, "c1"))
	if e := s.awaitEvent(container.ContainerExited, "c1"); e.ExitCode != 3 {
		s.Errorf("a container whose image was removed: %+v", e)
	}
	_, err = s.Runtime.Import(s.ctx, s.Archive(s.T))
	must.Succeed(s, err)
	must.Succeed(s, s.Runtime.RemoveImage(s.ctx, img.ID))
	after, err := s.Runtime.Images(s.ctx)
	must.Succeed(s, err)
	if !cmp.Equal(after, before) {
		s.Errorf("images: %s", cmp.Diff(before, after))
	}
	_, err = s.Runtime.Import(s.ctx, strings.NewReader("this is no archive"))
	s.wantError("import an invalid archive", err, container.ErrInvalid)
}

func (s *fixture) pull(name string, auth container.Auth) container.Image {
	s.Helper()
	img, err := s.Runtime.Pull(s.ctx, name, auth, nil)
	must.Succeed(s, err)
	return img
}

func pulls(s *fixture) {
	name := s.Offer(s.T, "suite/app:1", "first", container.Auth{})
	_, err := s.Runtime.Image(s.ctx, name)
	s.wantError("before it is pulled", err, container.ErrNotFound)
	var p container.Progress
	first, err := s.Runtime.Pull(s.ctx, name, container.Auth{}, &p)
	must.Succeed(s, err)
	if now := p.Step(); now.Layers == 0 || now.LayersHere != now.Layers || now.Bytes == 0 || now.BytesHere != now.Bytes {
		s.Errorf("progress at the end: %+v", now)
	}
	if !slices.Equal(first.Names, []string{name}) || len(first.Digests) != 1 || first.Size == 0 || first.At.IsZero() ||
		!slices.Equal(first.Pulled[name], []string{container.Anyone}) || !slices.Equal(first.Pulled[first.Digests[0]], []string{container.Anyone}) {
		s.Errorf("pulled %+v", first)
	}
	if first.Ref(name) != first.Digests[0] {
		s.Errorf("Ref is %s, want the digest of %+v", first.Ref(name), first)
	}
	s.sandbox("p1")
	spec := s.spec("p1", "c1", Exit3)
	spec.Image = name
	must.Succeed(s, s.Runtime.Create(s.ctx, spec))
	must.Succeed(s, s.Runtime.Start(s.ctx, "c1"))
	s.awaitEvent(container.ContainerExited, "c1")
	if c := s.container("c1"); c.ImageID != first.ID || c.ImageRef != first.Digests[0] {
		s.Errorf("a container of a pulled image: %+v", c)
	}
	if again := s.pull(name, container.Auth{}); again.ID != first.ID || !cmp.Equal(again.Pulled, first.Pulled) {
		s.Errorf("pulled again: %+v", again)
	}

	s.Offer(s.T, "suite/app:1", "second", container.Auth{})
	second := s.pull(name, container.Auth{})
	if second.ID == first.ID || !slices.Equal(second.Names, []string{name}) {
		s.Errorf("another image of that name: %+v", second)
	}
	if _, err := s.Runtime.Image(s.ctx, first.ID); !errors.Is(err, container.ErrNotFound) {
		s.Errorf("the image that lost its name: %v", err)
	}
	must.Succeed(s, s.Runtime.RemoveImage(s.ctx, name))
	byDigest := s.pull(second.Digests[0], container.Auth{})
	if byDigest.ID != second.ID || len(byDigest.Names) > 0 || !slices.Equal(byDigest.Digests, second.Digests) {
		s.Errorf("by digest: %+v", byDigest)
	}
	if disk, err := s.Runtime.ImageDisk(s.ctx); err != nil || disk.Size <= 0 || disk.Free <= 0 || disk.Free > disk.Size {
		s.Errorf("implausible ImageDisk: %+v, %v", disk, err)
	}
}

func refusals(s *fixture) {
	alice, bob := container.Auth{Username: "alice", Password: "a:1"}, container.Auth{Username: "bob", Password: "b"}
	name := s.Offer(s.T, "suite/secret:1", "first", alice)
	for what, c := range map[string]struct {
		name string
		auth container.Auth
		want error
	}{
		"no credentials":       {name, container.Auth{}, container.ErrDenied},
		"wrong credentials":    {name, bob, container.ErrDenied},
		"no such tag":          {strings.TrimSuffix(name, "1") + "9", alice, container.ErrNotFound},
		"not a name":           {"UPPER case", alice, container.ErrInvalid},
		"closed registry port": {"127.0.0.1:1/suite/app:1", alice, container.ErrUnreachable},
	} {
		_, err := s.Runtime.Pull(s.ctx, c.name, c.auth, nil)
		s.wantError(what, err, c.want)
	}
	ended, cancel := context.WithCancel(s.ctx)
	cancel()
	_, err := s.Runtime.Pull(ended, name, alice, nil)
	s.wantError("canceled pull", err, context.Canceled)
	img := s.pull(name, alice)
	if !slices.Equal(img.Pulled[name], []string{alice.Fingerprint()}) {
		s.Errorf("wrong credential fingerprints: %v", img.Pulled)
	}
	s.Offer(s.T, "suite/secret:1", "first", bob)
	img = s.pull(name, bob)
	if want := slices.Sorted(slices.Values([]string{alice.Fingerprint(), bob.Fingerprint()})); !slices.Equal(img.Pulled[name], want) {
		s.Errorf("wrong credential fingerprints: %v", img.Pulled)
	}
}

// stats checks the stats of the host, the pod and its only running container.
func (s *fixture) stats(c container.Container) {
	all, err := s.Runtime.Stats(s.ctx)
	must.Succeed(s, err)
	if len(all) != 3 {
		s.Fatalf("want stats of the host, a pod and a container, got %+v", all)
	}
	host, pod, ctr := all[0], all[1], all[2]
	if host.Pod.UID != "" || host.Group != "/" || pod.Pod != c.Pod || pod.Name != "" || pod.Group != path.Dir(ctr.Group) {
		s.Errorf("wrong identity in host stats %+v or pod stats %+v", host, pod)
	}
	if ctr.Pod != c.Pod || ctr.Name != c.Name || ctr.ContainerID != c.ID || ctr.Image != c.Image || !ctr.StartedAt.Equal(c.StartedAt) {
		s.Errorf("container %+v does not match its stats %+v", c, ctr)
	}
	for _, entry := range all {
		badMemory := entry.Memory == 0 || entry.WorkingSet == 0 || entry.WorkingSet > entry.Memory
		lacksProcesses := entry.Processes == 0 && entry.Group != "/"
		if entry.CPU <= 0 || badMemory || lacksProcesses || entry.At.IsZero() {
			s.Errorf("missing or inconsistent counters: %+v", entry)
		}
	}
	if len(pod.Links) != 1 || pod.Links[0].Name != "eth0" || len(ctr.Links) != 0 {
		s.Errorf("the pod's network: %+v, the container's: %+v", pod.Links, ctr.Links)
	}
}

func usage(s *fixture) {
	if _, err := s.Runtime.Written(s.ctx, "none"); !errors.Is(err, container.ErrNotFound) {
		s.Errorf("Written of an unknown container: got %v, want ErrNotFound", err)
	}
	s.sandbox("p1")
	s.start("p1", "c1", OnTERM7)
	s.start("p1", "c2", Exit3)
	must.Succeed(s, s.Runtime.Create(s.ctx, s.spec("p1", "c3", Exit3)))
	s.awaitEvent(container.ContainerExited, "c2")
	for deadline := time.Now().Add(waitTimeout); ; {
		all, err := s.Runtime.Usage(s.ctx)
		must.Succeed(s, err)
		if len(all) != 1 || all[0].ContainerID != "c1" {
			s.Fatalf("want usage of c1 only, got %s", fmt.Sprint(all))
		}
		c, err := s.Runtime.Container(s.ctx, "c1")
		must.Succeed(s, err)
		if n, err := s.Runtime.Written(s.ctx, "c1"); err != nil || n < 0 {
			s.Fatalf("Written returned %d, %v", n, err)
		}
		if u := all[0]; u.Pod != c.Pod || u.Name != c.Name || u.Name == "" || u.StartedAt.IsZero() || !u.StartedAt.Equal(c.StartedAt) || u.At.Before(u.StartedAt) {
			s.Fatalf("usage %+v of the container %+v", u, c)
		}
		if all[0].CPU > 0 && all[0].Memory > 0 {
			s.stats(c)
			return
		}
		if time.Now().After(deadline) {
			s.Fatalf("timed out waiting for CPU and memory usage: %+v", all)
		}
	}
}

// resources checks that a resize needs no container restart and survives an agent restart. Grant is a string that
// the runtime only stores, in which the agent records the resources from the pod spec.
func resources(s *fixture) {
	spec := s.spec("p1", "c1", Forever)
	s.wantError("no sandbox", s.Runtime.LimitSandbox(s.ctx, "p1", container.Resources{}), container.ErrNotReady)
	s.wantError("no container", s.Runtime.Update(s.ctx, "c1", container.Resources{}, ""), container.ErrNotFound)
	s.sandbox("p1")
	spec.Resources = container.Resources{CPUShares: 100, CPUQuota: 50_000, Memory: 64 << 20}
	spec.Grant = "first"
	must.Succeed(s, s.Runtime.Create(s.ctx, spec))
	s.wantError("not started", s.Runtime.Update(s.ctx, "c1", spec.Resources, ""), container.ErrNotReady)
	must.Succeed(s, s.Runtime.Start(s.ctx, "c1"))
	before := s.container("c1")
	if before.Grant != "first" {
		s.Errorf("grant %q", before.Grant)
	}
	more := container.Resources{CPUShares: 200, CPUQuota: 80_000, CPUPeriod: 100_000, Memory: 128 << 20}
	for range 2 {
		must.Succeed(s, s.Runtime.LimitSandbox(s.ctx, "p1", more))
		must.Succeed(s, s.Runtime.Update(s.ctx, "c1", more, "second"))
	}
	restarted := s.Again(s.T)
	after, err := restarted.Container(s.ctx, "c1")
	must.Succeed(s, err)
	if after.Grant != "second" || after.PID != before.PID || after.State != container.Running {
		s.Errorf("want the same process with the new Grant: before %+v, after %+v", before, after)
	}
	sandboxes, err := restarted.Sandboxes(s.ctx)
	must.Succeed(s, err)
	if len(sandboxes) != 1 || !reflect.DeepEqual(sandboxes[0].Resources, more) {
		s.Errorf("sandboxes %+v", sandboxes)
	}
}

func shrinksAfterExit(s *fixture) {
	s.sandbox("p1")
	spec := s.spec("p1", "c1", Exit3)
	spec.Resources = container.Resources{CPUShares: 100, CPUQuota: 50_000, CPUPeriod: 100_000}
	must.Succeed(s, s.Runtime.Create(s.ctx, spec))
	must.Succeed(s, s.Runtime.Start(s.ctx, "c1"))
	s.awaitEvent(container.ContainerExited, "c1")
	must.Succeed(s, s.Runtime.LimitSandbox(s.ctx, "p1", container.Resources{CPUShares: 100, CPUQuota: 30_000, CPUPeriod: 100_000}))
}
