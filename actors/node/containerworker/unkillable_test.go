package containerworker

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// killedState returns a state whose container mounts the PVC data, and has just been sent SIGKILL.
func killedState(t *testing.T, stop func(*state)) *state {
	t.Helper()
	s := runningState(t, "")
	s.pod.Spec.Volumes = []corev1.Volume{
		{Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}},
		{Name: "token", VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{}}},
		{Name: "unused", VolumeSource: corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{}}},
	}
	s.spec.VolumeMounts = []corev1.VolumeMount{{Name: "d"}, {Name: "token"}}
	stop(s)
	expectEffects(t, "due", s.killDue(s.termination.epoch), "signal killed, wait 2s look")
	return s
}

func stopPod(s *state) { s.stop(pod.Stop{Grace: time.Second}, noon) }

func TestAContainerThatSurvivesSIGKILLIsReported(t *testing.T) {
	for code, stop := range map[string]func(*state){
		catalog.Terminating: stopPod,
		catalog.Restarting:  func(s *state) { s.stopForRestart(stopUnhealthy, time.Second, noon, "it failed its probe") },
	} {
		s := killedState(t, stop)
		survive := func(d time.Duration) (events string) {
			for range d / recheck {
				events += eventReasons(s.inspected(inspected{id: s.id(), observed: fact(0, container.Running)}, noon.Add(time.Minute)))
			}
			return events
		}
		if events := survive(28 * time.Second); events != "" || s.reason().Code != code || !strings.Contains(s.reason().Text, "is being killed") {
			t.Errorf("after 28 s: got the Events %q and %v, want only %s", events, s.reason(), code)
		}
		events := survive(2 * time.Second)
		if r := s.reason(); events != catalog.KillFailed || r.Code != catalog.KillFailed || !strings.HasSuffix(r.Text, "I/O on PVC data") {
			t.Errorf("after 30 s: got the Events %q and %v, want KillFailed with the PVC", events, r)
		}
		if events := survive(5 * time.Minute); events != catalog.KillFailed {
			t.Errorf("got the Events %q in 5 more minutes, want one", events)
		}
		s.inspected(inspected{id: s.id(), observed: fact(0, container.Exited)}, noon.Add(time.Hour))
		if r := s.reason(); r.Code == catalog.KillFailed {
			t.Errorf("got %v after the exit", r)
		}
	}
}

func TestAFailingRuntimeIsNotBlamedOnTheContainer(t *testing.T) {
	s := killedState(t, stopPod)
	for range 2 * maxSurvivedKills {
		s.inspected(inspected{id: s.id(), err: container.ErrGone}, noon.Add(time.Minute))
	}
	if r := s.reason(); r.Code != catalog.RuntimeUnavailable {
		t.Errorf("got %v, want RuntimeUnavailable", r)
	}
}

// An inspection can find the grace period expired before the timer does, and then sends the first SIGKILL.
func TestSurvivalIsCountedFromTheFirstSIGKILL(t *testing.T) {
	s := runningState(t, "")
	stopPod(s)
	for range maxSurvivedKills {
		s.inspected(inspected{id: s.id(), observed: fact(0, container.Running)}, noon.Add(time.Minute))
	}
	if r := s.reason(); r.Code != catalog.Terminating {
		t.Errorf("got %v, want Terminating until the next inspection", r)
	}
}
