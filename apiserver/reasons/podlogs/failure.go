package podlogs

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/apiserver/reasons/logpattern"
)

// This file turns each kind of failure into the part of the log that can explain it:
//
//	start      workedUntil     From-Margin     From           To       To+Margin
//	  |-- baseline --|              |-- near --|--- during ---|-- near --|
//
// Lines during the failure rank highest, then those near it. A pattern that also occurs in the baseline, which the
// container logged while it still worked, ranks lower. The periods can be empty, touch or overlap.

const (
	clockSkew   = 2 * time.Second        // between a proxy's node and the pod's
	logDelay    = 100 * time.Millisecond // between an event and the timestamp of its line
	leadTime    = 30 * time.Second       // between a cause and the exit or the failed probe that follows
	startupTime = 2 * time.Minute        // a container that fails sooner may never have worked
)

// Failure says when a pod failed.
type Failure struct {
	logpattern.Moment
	workedUntil time.Time // the pod's earlier log is a baseline; zero if it is not known to have worked
	exited      bool      // the run has ended, so a container that runs again has the failure in its previous log
}

// Requests is the failure of HTTP requests between from and to, by the ingress proxy's clock. began is the start of
// the first failed request, or zero.
func Requests(began, from, to time.Time) Failure {
	f := Failure{Moment: logpattern.Moment{From: from, To: to.Add(logDelay), Margin: clockSkew}}
	if !began.IsZero() {
		f.workedUntil = began.Add(-clockSkew)
	}
	return f
}

// Exit is the failure of a container that has exited by itself.
func Exit(container string, exit *corev1.ContainerStateTerminated) Failure {
	at := exit.FinishedAt.Time // rounded down to seconds
	f := failureOfRun(container, exit.StartedAt.Time, at, at.Add(time.Second+logDelay))
	// The last lines usually explain an exit, so only the last second counts as the failure itself.
	f.From = at.Add(-time.Second)
	f.Margin = leadTime
	f.exited = true
	return f
}

// Killed is the failure of a probe, for which the node began to stop a container at the time at. The failure ends
// there, which excludes the lines about the shutdown.
func Killed(container string, exit *corev1.ContainerStateTerminated, probe *corev1.Probe, at time.Time) Failure {
	failingFor := time.Duration(probe.FailureThreshold) * time.Duration(max(probe.PeriodSeconds, probe.TimeoutSeconds)) * time.Second
	f := failureOfRun(container, exit.StartedAt.Time, at.Add(-failingFor), at)
	f.exited = true
	return f
}

// Unhealthy is the ongoing failure of a running container, such as that of a probe. since can be zero. What the
// container still logs ranks above what it logged once.
func Unhealthy(container string, started, since, now time.Time) Failure {
	f := failureOfRun(container, started, since, now.Add(clockSkew))
	if recently := now.Add(-leadTime); recently.After(f.From) {
		f.Margin = recently.Sub(f.From) // the earlier part of the failure becomes "near"
		f.From = recently
	}
	return f
}

// failureOfRun returns the failure of a container that began to fail at from. If that was within startupTime of its
// start, the whole run counts as the failure. Otherwise the failure begins leadTime earlier, and ends the baseline.
func failureOfRun(container string, started, from, to time.Time) Failure {
	f := Failure{Moment: logpattern.Moment{From: started, To: to, Container: container}}
	if from.Sub(started) > startupTime {
		f.From = from.Add(-leadTime)
		f.workedUntil = f.From
	}
	return f
}
