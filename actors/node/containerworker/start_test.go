package containerworker

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

func TestImageAndSandboxInAnyOrder(t *testing.T) {
	s := fresh()
	s.run(pod.Run{Pod: object(""), Name: "c"}, noon)
	expect(t, "sandbox", s.enter(pod.Enter{Number: 1}), "")
	expect(t, "sandbox again", s.enter(pod.Enter{Number: 1}), "")
	expect(t, "another image", s.imageFound(pod.ImageFound{Name: "app:2"}, noon), "")
	expect(t, "image", s.imageFound(pod.ImageFound{Name: "app:1"}, noon), "launch u1.c.0")
	expect(t, "image again", s.imageFound(pod.ImageFound{Name: "app:1"}, noon), "")
	expect(t, "an answer that is late", s.imageRequestTimedOut(s.images.requestEpoch), "")
}

func TestCreationWaitsForReferencedObjects(t *testing.T) {
	p := object(corev1.RestartPolicyAlways)
	p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "key"}}}}
	s := fresh()
	s.run(pod.Run{Pod: p, Name: "c"}, noon)
	s.enter(pod.Enter{Number: 1})
	todo := s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	if line(todo) != "report, wait 10s containerworker.retry" && line(todo) != "report, wait 10s retry" || notes(todo) != "Failed" {
		t.Fatalf("got %s; %s, want a Failed Event and a retry in 10s", line(todo), notes(todo))
	}
	if w := s.status.State.Waiting; w == nil || w.Reason != "CreateContainerConfigError" || w.Message != `secret "key" not found` {
		t.Errorf("it shows %+v", w)
	}
	old := s.epoch
	there := api.Sources{Secrets: map[string]*corev1.Secret{"key": {Data: map[string][]byte{"A": []byte("1")}}}}
	todo = s.revise(pod.Revise{Pod: p, Sources: there}, noon)
	if line(todo) != "launch u1.c.0" || !strings.Contains(strings.Join(todo[0].(launch).spec.Env, " "), "A=1") {
		t.Fatalf("once it is there: %v", todo)
	}
	for what, todo := range map[string][]effect{
		"the retry that is no longer needed": s.retry(old),
		"another change":                     s.revise(pod.Revise{Pod: p}, noon),
	} {
		if len(todo) > 0 {
			t.Errorf("%s: got %v, want no effects", what, todo)
		}
	}
}

func TestAMountErrorIsRetried(t *testing.T) {
	s := fresh()
	s.run(pod.Run{Pod: object(""), Name: "c"}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	for _, why := range []string{"no value for A", "no value for B"} {
		todo := s.launched(launched{id: "u1.c.0", mountFailed: true, err: errors.New(why)}, noon)
		expect(t, why, todo, "report, wait 10s retry")
		if w := s.buildReport().Status.State.Waiting; notes(todo) != "Failed" || w == nil || w.Reason != "CreateContainerConfigError" || w.Message != why {
			t.Errorf("notes %s, shows %+v", notes(todo), w)
		}
		expect(t, "after an update", s.revise(pod.Revise{Pod: object("")}, noon), "launch u1.c.0")
	}
}

func TestNoStartErrorCausesABusyLoop(t *testing.T) {
	for name, c := range map[string]struct {
		created bool
		err     error
	}{
		"it does not answer":        {false, container.ErrGone},
		"it has no such image":      {false, container.ErrNotFound},
		"it is made and must wait":  {true, container.ErrBusy},
		"it is made, and no answer": {true, container.ErrGone},
	} {
		t.Run(name, func(t *testing.T) {
			s := fresh()
			s.run(pod.Run{Pod: object(""), Name: "c"}, noon)
			s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
			s.enter(pod.Enter{Number: 1})
			said := ""
			for _, pause := range []string{"500ms", "1s", "2s", "4s", "5s", "5s"} {
				todo := s.launched(launched{id: "u1.c.0", created: c.created, err: c.err}, noon)
				said += notes(todo)
				if c.created {
					expect(t, "looks", todo, "inspect u1.c.0")
					todo = s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Created)}, noon)
					said += notes(todo)
				}
				expect(t, "waits", todo, "wait "+pause+" retry")
				s.retry(s.epoch)
				s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
				if s.phase != creating {
					t.Fatalf("phase %s, want that it is made again", s.phase)
				}
			}
			if want := map[bool]string{true: "Pulled Created"}[c.created]; said != want {
				t.Errorf("people hear %q, want %q", said, want)
			}
			if got := statusLine(s); got != "#0 ContainerCreating" {
				t.Errorf("shows %s", got)
			}
		})
	}
}
