package reasons

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	logLines      = 10
	maxLogLine    = 300 // characters
	maxLogs       = 3   // containers in one tree
	crashRestarts = 3   // from which a container that runs again counts as stuck

	failedHook = "FailedPostStartHook" // the message of the Killing event

	exitKilled     = 137
	exitTerminated = 143
)

// LogQuery selects the last lines of a container's log.
type LogQuery struct {
	Pod       api.Key
	Container string
	Previous  bool
	Lines     int
}

func containerStatuses(p *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses)
}

// lastExit returns the container's latest exit, or nil.
func lastExit(c *corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
}

// failedExit returns the exit of a container that has failed, or that recently failed and was restarted.
func (q *inquiry) failedExit(p *corev1.Pod, c *corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	t := lastExit(c)
	switch {
	case t == nil || p.Status.Phase == corev1.PodSucceeded:
		return nil
	case c.State.Terminated != nil:
		if t.ExitCode == 0 {
			return nil
		}
		return t
	case !q.isRecent(t.FinishedAt.Time) || t.Reason == pod.ReasonUnknown || t.Reason == pod.ReasonStatusUnknown: // as after a reboot
		return nil
	}
	if killing := q.killedBecause(p, c.Name, t); strings.Contains(killing, " probe") || killing == failedHook || killing == "" && t.ExitCode != 0 {
		return t
	}
	return nil
}

// podFails reports whether the status of a pod shows a failure that its owner's status may not.
func (q *inquiry) podFails(p *corev1.Pod) bool {
	if p.Status.Phase != corev1.PodFailed {
		return slices.ContainsFunc(containerStatuses(p), func(c corev1.ContainerStatus) bool { return q.failedExit(p, &c) != nil })
	}
	owner := metav1.GetControllerOfNoCopy(p)
	return owner == nil || owner.Kind != "Job" && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return q.isRecent(c.LastTransitionTime.Time) })
}

func (d *diagnosis) refinePod(ctx context.Context, r *messages.Reason, p *corev1.Pod) {
	if p.Status.Phase == corev1.PodFailed && r.State == done {
		why.SetState(r, stuck, "PodFailed")
	}
	for _, c := range containerStatuses(p) {
		name, t := "container "+c.Name, lastExit(&c)
		if t == nil {
			continue
		}
		var cause *messages.Reason
		if i := slices.IndexFunc(r.Causes, func(c *messages.Reason) bool { return c.Name == name && c.Code == why.CrashLoopBackOff }); i >= 0 {
			cause = r.Causes[i]
		} else if d.failedExit(p, &c) != nil {
			cause = why.Of(name, why.Since(exitReason(&c, t), t.FinishedAt.Time, time.Time{}))
			contradict(r, "ContainerRestarted", "a container was restarted recently", cause)
		} else {
			continue
		}
		if detail := d.exitDetail(p, c.Name, t); detail != "" && !d.shows(cause, api.KeyOf(p), phrase.Plain(detail)) {
			why.Append(cause, ": %s", detail)
		}
		cause.Output = d.readLog(ctx, LogQuery{Pod: api.KeyOf(p), Container: c.Name, Previous: c.State.Running != nil, Lines: logLines})
		if n := len(cause.Output); n > 0 && !slices.ContainsFunc(cause.Parts, phrase.IsLog) {
			why.Append(cause, "%s", phrase.LastOutput(cause.Output[n-1]))
		}
	}
}

func exitReason(c *corev1.ContainerStatus, t *corev1.ContainerStateTerminated) *messages.Reason {
	code := fmt.Sprintf("with code %d", t.ExitCode)
	if t.Reason != "" && t.Reason != "Error" && t.Reason != "Completed" {
		code += " (" + t.Reason + ")"
	}
	if c.State.Terminated != nil {
		return why.Stuck("ContainerFailed", "has exited %s", code)
	}
	r := why.Warn(why.Waiting("ContainerRestarted", "has been restarted %s, and last exited %s", why.Count(max(int(c.RestartCount), 1), "time"), code))
	if c.RestartCount >= crashRestarts {
		why.SetState(r, stuck, "ContainerRestarted")
	}
	return r
}

// exitDetail explains an exit beyond its code, or returns "".
func (q *inquiry) exitDetail(p *corev1.Pod, container string, t *corev1.ContainerStateTerminated) string {
	specs := slices.Concat(p.Spec.InitContainers, p.Spec.Containers)
	i := slices.IndexFunc(specs, func(c corev1.Container) bool { return c.Name == container })
	if i < 0 {
		return ""
	}
	spec := &specs[i]
	if t.Reason == "OOMKilled" {
		if limit, ok := spec.Resources.Limits[corev1.ResourceMemory]; ok {
			return "it ran out of memory, and its limit is " + limit.String()
		}
		return "it ran out of memory"
	}
	if t.Reason == pod.ReasonStartError {
		return t.Message
	}
	killing := q.killedBecause(p, container, t)
	for _, kind := range []string{"Liveness", "Startup"} {
		if probe := strings.ToLower(kind) + " probe"; strings.Contains(killing, " failed "+probe) {
			detail := "it was killed because it failed its " + probe
			if e := q.lastContainerEvent(p, container, "Unhealthy", kind); e != nil {
				_, response, _ := strings.Cut(e.Message, "probe failed: ")
				if response = strings.TrimSpace(response); response != "" {
					detail += " (" + response + ")"
				}
			}
			return detail
		}
	}
	switch {
	case killing == failedHook:
		return "it was killed because its postStart hook failed"
	case killing == "" && (t.ExitCode == exitKilled || t.ExitCode == exitTerminated) && spec.LivenessProbe != nil:
		// Events are rate-limited and expire, and the user may not be allowed to read them.
		return "it was stopped by a signal, which is what a failed liveness probe causes"
	case killing == "" && t.ExitCode == 0 && p.Spec.RestartPolicy == corev1.RestartPolicyAlways:
		return "its command finished, but restartPolicy Always expects it to keep running"
	}
	return ""
}

// killedBecause returns the message of the Killing event that preceded an exit, or "".
func (q *inquiry) killedBecause(p *corev1.Pod, container string, t *corev1.ContainerStateTerminated) string {
	e := q.lastContainerEvent(p, container, "Killing", "")
	if e == nil || eventTime(e).Before(t.StartedAt.Truncate(time.Second)) {
		return ""
	}
	return e.Message
}

func (q *inquiry) lastContainerEvent(p *corev1.Pod, container, reason, prefix string) *corev1.Event {
	for _, e := range q.events(p) {
		if e.Reason == reason && strings.HasPrefix(e.Message, prefix) && strings.HasSuffix(e.InvolvedObject.FieldPath, "{"+container+"}") {
			return e
		}
	}
	return nil
}

// readLog returns printable log lines, or nil if they are unavailable to the user.
func (d *diagnosis) readLog(ctx context.Context, query LogQuery) (lines []string) {
	if d.deps.Log == nil || d.brief || d.logs == maxLogs || !d.viewer.CanReadLogs(query.Pod) {
		return nil
	}
	d.logs++
	ctx, cancel := context.WithTimeout(ctx, agentMay)
	defer cancel()
	for text := range strings.Lines(d.deps.Log(ctx, query)) {
		if runes := []rune(text); len(runes) > maxLogLine {
			text = string(runes[:maxLogLine-1]) + "…"
		}
		if text = line(text); text != "" {
			lines = append(lines, text)
		}
	}
	return lines
}
