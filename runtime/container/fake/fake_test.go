package fake_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/container/suite"
)

// start runs the container c1, with a scripted behaviour, in the sandbox p1. The pod CIDR has five pod addresses.
func start(t *testing.T, r *fake.Runtime, b fake.Behaviour) {
	t.Helper()
	r.AddImage("app", b)
	if err := r.Configure(t.Context(), container.Network{PodCIDR: netip.MustParsePrefix("10.1.0.0/29")}); err != nil {
		t.Fatal(err)
	}
	if _, err := r.RunSandbox(t.Context(), container.SandboxSpec{ID: "p1"}); err != nil {
		t.Fatal(err)
	}
	if err := r.Create(t.Context(), container.Spec{ID: "c1", Sandbox: "p1", Image: "app"}); err != nil {
		t.Fatal(err)
	}
	if err := r.Start(t.Context(), "c1"); err != nil {
		t.Fatal(err)
	}
}

func TestProcessExitsAtTheScriptedTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := fake.New(fake.Options{})
		var events []container.EventKind
		r.Subscribe(func(e container.Event) { events = append(events, e.Kind) })
		start(t, r, fake.Behaviour{Exits: true, ExitAfter: 5 * time.Second, OOM: true})
		time.Sleep(6 * time.Second)
		c, err := r.Container(t.Context(), "c1")
		if err != nil || c.ExitCode != 137 || !c.OOMKilled || c.FinishedAt.Sub(c.StartedAt) != 5*time.Second {
			t.Errorf("wrong exit status of the container: %+v, %v", c, err)
		}
		if want := []container.EventKind{container.ContainerExited}; !cmp.Equal(events, want) {
			t.Errorf("got the events %v, want %v", events, want)
		}
	})
}

// A Half fault leaves partial state, which the next call completes or removes.
func TestHalfFaultsLeavePartialState(t *testing.T) {
	r := fake.New(fake.Options{})
	start(t, r, fake.Behaviour{})
	for _, method := range []string{"Remove", "RemoveSandbox", "RunSandbox"} {
		r.Inject(fake.Fault{Method: method, Err: container.ErrGone, Half: true})
	}
	ready := func() bool { return r.AllSandboxes()[0].Ready }
	if err := r.Remove(t.Context(), "c1"); !errors.Is(err, container.ErrGone) || r.All()[0].State != container.Exited {
		t.Errorf("after an interrupted removal: %+v, %v; want ErrGone and a stopped object", r.All(), err)
	}
	if err := r.RemoveSandbox(t.Context(), "p1"); !errors.Is(err, container.ErrGone) || ready() {
		t.Errorf("after an interrupted removal: %+v, %v; want ErrGone and a stopped object", r.AllSandboxes(), err)
	}
	if _, err := r.RunSandbox(t.Context(), container.SandboxSpec{ID: "p1"}); !errors.Is(err, container.ErrGone) || ready() {
		t.Errorf("after an interrupted RunSandbox: %+v, %v; want ErrGone and an unready sandbox", r.AllSandboxes(), err)
	}
	if _, err := r.RunSandbox(t.Context(), container.SandboxSpec{ID: "p1"}); err != nil || !ready() {
		t.Errorf("after the retry: %+v, %v; want a ready sandbox", r.AllSandboxes(), err)
	}
	if err := r.RemoveSandbox(t.Context(), "p1"); err != nil || len(r.AllSandboxes())+len(r.All()) > 0 {
		t.Errorf("removed: %+v, %+v, %v; want nothing left", r.AllSandboxes(), r.All(), err)
	}
}

// Each fault fails one call. With Done, the call takes effect and only its response is lost.
func TestFaultsHitTheNextCall(t *testing.T) {
	r := fake.New(fake.Options{})
	start(t, r, fake.Behaviour{})
	broken := errors.New("broken")
	r.Inject(fake.Fault{Method: "Remove", Err: broken})
	r.Inject(fake.Fault{Method: "Remove", Err: broken, Done: true})
	if err := r.Remove(t.Context(), "c1"); !errors.Is(err, broken) {
		t.Errorf("Remove: %v; want the injected error", err)
	}
	if _, err := r.Container(t.Context(), "c1"); err != nil {
		t.Errorf("the failed Remove removed it: %v", err)
	}
	if err := r.Remove(t.Context(), "c1"); !errors.Is(err, broken) {
		t.Errorf("Remove: %v; want the injected error", err)
	}
	if _, err := r.Container(t.Context(), "c1"); !errors.Is(err, container.ErrNotFound) {
		t.Errorf("the second Remove did nothing: %v", err)
	}
}

// After a reboot, containers have exited with an unknown code. A Gap event tells subscribers that they may have missed
// events.
func TestRebootAndDisconnect(t *testing.T) {
	r := fake.New(fake.Options{})
	start(t, r, fake.Behaviour{})
	var events []container.EventKind
	r.Subscribe(func(e container.Event) { events = append(events, e.Kind) })
	r.Disconnect()
	if _, err := r.Containers(t.Context()); !errors.Is(err, container.ErrGone) {
		t.Errorf("Containers of a runtime that is gone: %v", err)
	}
	r.Reboot()
	c, err := r.Container(t.Context(), "c1")
	if err != nil || c.State != container.Exited || c.ExitKnown {
		t.Errorf("wrong exit status of the container: %+v, %v", c, err)
	}
	sandboxes, err := r.Sandboxes(t.Context())
	if err != nil || len(sandboxes) != 1 || sandboxes[0].Ready {
		t.Errorf("sandboxes %+v, %v; want one that is not ready", sandboxes, err)
	}
	if want := []container.EventKind{container.Gap}; !cmp.Equal(events, want) {
		t.Errorf("got the events %v, want %v", events, want)
	}
}

// A released address is withheld for a minute. p1 releases one of the five, a to d take the rest, and e must wait.
func TestAddressReuseDelayAndExhaustion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := fake.New(fake.Options{})
		start(t, r, fake.Behaviour{})
		addr := func(id string) netip.Addr {
			s, err := r.RunSandbox(t.Context(), container.SandboxSpec{ID: id})
			if err != nil && !errors.Is(err, container.ErrBusy) {
				t.Fatal(err)
			}
			return s.Addr
		}
		last := addr("p1")
		if err := r.RemoveSandbox(t.Context(), "p1"); err != nil {
			t.Fatal(err)
		}
		for _, id := range []string{"a", "b", "c", "d"} {
			if a := addr(id); !a.IsValid() || a == last {
				t.Errorf("sandbox %s got %v; want an unused address", id, a)
			}
		}
		if a := addr("e"); a.IsValid() {
			t.Errorf("the released address %v was reused within a minute", a)
		}
		time.Sleep(time.Minute)
		if a := addr("e"); a != last {
			t.Errorf("after a minute: %v, not %v", a, last)
		}
	})
}

// The fake must pass the same contract tests as the real runtime. Again reconnects as a new agent, Break damages a
// sandbox, Tear interrupts a start, and Offer publishes an image.
func TestSuite(t *testing.T) {
	suite.Run(t, func(t *testing.T) suite.Subject {
		r := fake.New(fake.Options{})
		r.AddImage("busybox", fake.Behaviour{})
		r.Script(script)
		return suite.Subject{
			Runtime: r, Image: "busybox",
			Again: func(*testing.T) container.Runtime { return r },
			Break: func(_ *testing.T, id string) { r.BreakSandbox(id) },
			Tear: func(t *testing.T, id string) {
				r.Inject(fake.Fault{Method: "Start", Err: container.ErrGone, Half: true})
				if err := r.Start(t.Context(), id); !errors.Is(err, container.ErrGone) {
					t.Errorf("start: %v", err)
				}
			},
			Offer: func(_ *testing.T, repoTag, version string, auth container.Auth) string {
				r.Offer(repoTag, fake.Offer{Version: version, Auth: auth})
				return "docker.io/" + repoTag
			},
			Archive: func(t *testing.T) io.Reader {
				img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{Author: "suite"})
				if err != nil {
					t.Fatal(err)
				}
				tag, err := name.NewTag(suite.Archived)
				if err != nil {
					t.Fatal(err)
				}
				var b bytes.Buffer
				if err := tarball.Write(tag, img, &b); err != nil {
					t.Fatal(err)
				}
				return &b
			},
		}
	})
}

// script behaves as the suite's commands do.
func script(s container.Spec) (fake.Behaviour, bool) {
	b := fake.Behaviour{CPU: 1, Memory: 1 << 20, IgnoreTERM: true, Exec: run}
	switch {
	case slices.Equal(s.Command, suite.Exit3):
		b.Exits, b.ExitCode = true, 3
	case slices.Equal(s.Command, suite.OnTERM7):
		b.IgnoreTERM, b.TermCode = false, 7
	case slices.Equal(s.Command, suite.Missing):
		b.FailStart = fmt.Errorf("exec %s: %w", s.Command[0], container.ErrInvalid)
	}
	return b, true
}

// run imitates the commands that the suite executes in a container. Complain copies stdin to stdout, prints "bad" to
// stderr and exits with 5.
func run(ctx context.Context, e container.ExecSpec) (int, error) {
	switch {
	case slices.Equal(e.Command, suite.Complain):
		_, err := io.Copy(e.Stdout, e.Stdin)
		fmt.Fprintln(e.Stderr, "bad")
		return 5, err
	case slices.Equal(e.Command, suite.Missing):
		return 0, container.ErrInvalid
	case slices.Equal(e.Command, suite.Forever):
		<-ctx.Done()
		return 0, ctx.Err()
	}
	return 0, nil
}
