package reasons_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/messages"
)

// newSlowCrash returns a worker (harm_test.go) that has never been ready. Its container has crashed after a run of ten
// minutes, and the next run began some minutes ago. attempt is what the node's actors report about that run.
func newSlowCrash(restarts int32, minutes int, attempt *messages.Reason) site {
	s := newWorker()
	s.set.Status.AvailableReplicas = 0
	s.app.CreationTimestamp = minutesAgo(60)
	s.app.Status.Conditions[0] = corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse, LastTransitionTime: minutesAgo(60)}
	c := &s.app.Status.ContainerStatuses[0]
	c.Ready, c.RestartCount, c.State.Running.StartedAt = false, restarts, minutesAgo(minutes)
	c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, StartedAt: minutesAgo(minutes + 10), FinishedAt: minutesAgo(minutes)}
	s.says[api.KeyOf(s.set)] = why.For(why.Waiting(catalog.PodsNotReady, "lacks a pod"), why.Object(api.KeyOf(s.app)))
	s.says[api.KeyOf(s.app)] = why.For(why.Waiting(catalog.NotReady, "is not ready"), why.OfContainer("c", attempt))
	return s
}

func failingProbe() *messages.Reason {
	return why.Stuck(catalog.ProbeFailed, "is failing its readiness probe")
}

func TestACrashStaysTheCauseDuringTheNextAttempt(t *testing.T) {
	for name, c := range map[string]struct {
		restarts int32
		minutes  int
		attempt  *messages.Reason
		severity messages.Severity
	}{
		"before the first probe":         {1, 0, why.Waiting(catalog.ProbePending, "has no result"), rule.Warning},
		"while a probe fails as usual":   {1, 1, why.Hint(failingProbe()), rule.Warning},
		"after the second crash":         {2, 1, why.Hint(failingProbe()), rule.Warning},
		"while a probe fails for long":   {1, 3, failingProbe(), rule.Error},
		"as severe as the failing probe": {3, 3, failingProbe(), rule.Error},
		"while an init container is due": {2, 6, why.Waiting(catalog.InitContainerRunning, "has not finished"), rule.Warning},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSlowCrash(c.restarts, c.minutes, c.attempt)
			r := s.expectEverywhere(t, s.set, c.severity, catalog.ContainerRestarted)
			if got, want := rootcause.Headline(r), "container c has exited with code 1"; got != want {
				t.Errorf("got the headline %q, want %q", got, want)
			}
		})
	}
}

func TestAnotherContainersProbeDoesNotHideACrash(t *testing.T) {
	s := newSlowCrash(1, 1, failingProbe())
	s.app.Status.ContainerStatuses[0].Ready = true // it has no probe
	s.says[api.KeyOf(s.app)] = why.For(why.Waiting(catalog.NotReady, "is not ready"), why.OfContainer("proxy", failingProbe()))
	s.expectEverywhere(t, s.set, rule.Error, catalog.ContainerRestarted)
}

func TestARecoveredSidecarIsNoProblemWhileTheAppStarts(t *testing.T) {
	s := newSlowCrash(1, 0, failingProbe())
	s.app.CreationTimestamp, s.app.Status.Conditions[0].LastTransitionTime = minutesAgo(1), minutesAgo(1)
	sidecar := &s.app.Status.ContainerStatuses[0]
	sidecar.Ready, sidecar.LastTerminationState.Terminated.StartedAt = true, minutesAgo(1)
	s.says[api.KeyOf(s.app)] = why.For(why.Waiting(catalog.NotReady, "is not ready"), why.OfContainer("app", why.Hint(failingProbe())))
	s.expectEverywhere(t, s.app, rule.Info, catalog.ProbeFailed)
}

func TestACleanExitBeforeThePodWasReadyIsAProblemOnlyBehindAService(t *testing.T) {
	s := newSlowCrash(2, 1, why.Hint(failingProbe()))
	s.app.Spec.Containers[0].ReadinessProbe = &corev1.Probe{}
	s.app.Status.ContainerStatuses[0].LastTerminationState.Terminated.ExitCode = 0
	s.expectEverywhere(t, s.app, rule.Info, catalog.ProbeFailed)
	s.objects = append(s.objects, s.svc, s.slice)
	s.expectEverywhere(t, s.set, rule.Warning, catalog.ContainerRestarted)
}

func TestAStartingReplicaDoesNotHideACrash(t *testing.T) {
	s := newSlowCrash(2, 0, why.Waiting(catalog.ProbePending, "has no result"))
	other := s.pod("starting")
	s.says[api.KeyOf(other)] = why.For(why.Waiting(catalog.NotReady, "is not ready"), why.OfContainer("c", why.Hint(failingProbe())))
	why.For(s.says[api.KeyOf(s.set)], why.Object(api.KeyOf(other)))
	s.expectEverywhere(t, s.set, rule.Warning, catalog.ContainerRestarted)
}

func TestAFailingProbeIsTheCauseOnceTheCrashIsNot(t *testing.T) {
	outlasted := newSlowCrash(3, 21, failingProbe())
	outlasted.expectEverywhere(t, outlasted.set, rule.Error, catalog.ProbeFailed)

	wasReady := newSlowCrash(1, 3, failingProbe())
	wasReady.app.Status.Conditions[0].LastTransitionTime = minutesAgo(3)
	wasReady.expectEverywhere(t, wasReady.set, rule.Error, catalog.ProbeFailed)
}

func TestRefusedRequestsDoNotHideACrash(t *testing.T) {
	for restarts, severity := range map[int32]messages.Severity{2: rule.Warning, 3: rule.Error} {
		s := newSite()
		s.portsClosed = true
		s.refuseRequests()
		c := &s.app.Status.ContainerStatuses[0]
		c.RestartCount, c.State.Running.StartedAt = restarts, minutesAgo(0)
		c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, StartedAt: minutesAgo(1), FinishedAt: minutesAgo(0)}
		s.expectEverywhere(t, s.ingress, severity, catalog.ContainerRestarted)
	}
}
