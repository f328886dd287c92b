package containerworker

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A container is launched once its worker has the spec (run), the image (imageFound) and a sandbox (enter). The pod
// (state_test.go) has one container with the image app:1, and "u1.c.0" is its first attempt. launched delivers the
// result of the effect "launch", and "report" sends the status. A configuration error is retried after 10 s, or as soon
// as revise delivers an update. An epoch tells a current timer from a stale one.

func TestImageAndSandboxInAnyOrder(t *testing.T) {
	s := idleState()
	s.run(pod.Run{Pod: podWithPolicy(""), Name: "c"}, noon)
	expectEffects(t, "sandbox", s.enter(pod.Enter{Number: 1}), "")
	expectEffects(t, "sandbox again", s.enter(pod.Enter{Number: 1}), "")
	expectEffects(t, "another image", s.imageFound(pod.ImageFound{Name: "app:2"}, noon), "")
	expectEffects(t, "image", s.imageFound(pod.ImageFound{Name: "app:1"}, noon), "launch u1.c.0")
	expectEffects(t, "image again", s.imageFound(pod.ImageFound{Name: "app:1"}, noon), "")
	expectEffects(t, "a stale timeout", s.imageRequestTimedOut(), "")
}

func TestCreationWaitsForReferencedObjects(t *testing.T) {
	p := podWithPolicy(corev1.RestartPolicyAlways)
	p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "key"}}}}
	s := idleState()
	s.run(pod.Run{Pod: p, Name: "c"}, noon)
	s.enter(pod.Enter{Number: 1})
	effects := s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	if formatEffects(effects) != "report, wait 10s containerworker.retry" && formatEffects(effects) != "report, wait 10s retry" || eventReasons(effects) != "Failed" {
		t.Fatalf("got %s; %s, want a Failed Event and a retry in 10s", formatEffects(effects), eventReasons(effects))
	}
	if w := s.status.State.Waiting; w == nil || w.Reason != "CreateContainerConfigError" || w.Message != `secret "key" not found` {
		t.Errorf("got %+v, want CreateContainerConfigError for the Secret", w)
	}
	old := s.epoch
	withSecret := api.Sources{Secrets: map[string]*corev1.Secret{"key": {Data: map[string][]byte{"A": []byte("1")}}}}
	effects = s.revise(pod.Revise{Pod: p, Sources: withSecret}, noon)
	if formatEffects(effects) != "launch u1.c.0" || !strings.Contains(strings.Join(effects[0].(launch).spec.Env, " "), "A=1") {
		t.Fatalf("once it is there: %v", effects)
	}
	for what, effects := range map[string][]effect{
		"the retry that is no longer needed": s.retry(old),
		"another change":                     s.revise(pod.Revise{Pod: p}, noon),
	} {
		if len(effects) > 0 {
			t.Errorf("%s: got %v, want no effects", what, effects)
		}
	}
}

func TestAMountErrorIsRetried(t *testing.T) {
	s := idleState()
	s.run(pod.Run{Pod: podWithPolicy(""), Name: "c"}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	for _, why := range []string{"no value for A", "no value for B"} {
		effects := s.launched(launched{id: "u1.c.0", mountFailed: true, err: errors.New(why)}, noon)
		expectEffects(t, why, effects, "report, wait 10s retry")
		if w := s.buildReport().Status.State.Waiting; eventReasons(effects) != "Failed" || w == nil || w.Reason != "CreateContainerConfigError" || w.Message != why {
			t.Errorf("got the Events %s, shows %+v", eventReasons(effects), w)
		}
		expectEffects(t, "after an update", s.revise(pod.Revise{Pod: podWithPolicy("")}, noon), "launch u1.c.0")
	}
}

// Transient runtime errors are retried with backoff, and repeat no Events. The delay doubles from 500 ms to 5 s.
// created means that the container was created before the call failed.
func TestNoStartErrorCausesABusyLoop(t *testing.T) {
	for name, c := range map[string]struct {
		created bool
		err     error
	}{
		"the runtime is down":              {false, container.ErrGone},
		"the image was removed":            {false, container.ErrNotFound},
		"created, and the runtime is busy": {true, container.ErrBusy},
		"created, and the runtime is down": {true, container.ErrGone},
	} {
		t.Run(name, func(t *testing.T) {
			s := idleState()
			s.run(pod.Run{Pod: podWithPolicy(""), Name: "c"}, noon)
			s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
			s.enter(pod.Enter{Number: 1})
			reasons := ""
			for _, pause := range []string{"500ms", "1s", "2s", "4s", "5s", "5s"} {
				effects := s.launched(launched{id: "u1.c.0", created: c.created, err: c.err}, noon)
				reasons += eventReasons(effects)
				if c.created {
					expectEffects(t, "inspects", effects, "inspect u1.c.0")
					effects = s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Created)}, noon)
					reasons += eventReasons(effects)
				}
				expectEffects(t, "waits", effects, "wait "+pause+" retry")
				s.retry(s.epoch)
				s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
				if s.phase != creating {
					t.Fatalf("phase %s, want creating", s.phase)
				}
			}
			if want := map[bool]string{true: "Pulled Created"}[c.created]; reasons != want {
				t.Errorf("got the Events %q, want %q", reasons, want)
			}
			if got, want := statusLine(s), "#0 ContainerCreating"; got != want {
				t.Errorf("got the status %q, want %q", got, want)
			}
		})
	}
}

// The pod worker repeats pod.Enter, with the same number, when a running pod gets its IPv6 address.
func TestARestartedContainerGetsTheAddedIPv6Address(t *testing.T) {
	s, addr := runningState(t, ""), netip.MustParseAddr("fd77:1::2")
	expectEffects(t, "the address", s.enter(pod.Enter{Number: 1, Addr6: addr}), "")
	effects := exit(s, 0, noon)
	if next, _ := effects[len(effects)-1].(launch); next.setting.Addr6 != addr {
		t.Errorf("got %s with the address %s, want a launch with %s", formatEffects(effects), next.setting.Addr6, addr)
	}
}
