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
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/probetext"
	"github.com/troupe-sh/troupe/internal/shorten"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file explains a pod's crashes, restarts and failed probes for "troupe why", from its status, events and
// logs.

const (
	logLines      = 10
	maxLogLine    = 300 // characters
	maxLogs       = 3   // the containers whose logs one explanation reads
	crashRestarts = 3   // from which a container that runs again counts as stuck

	failedHook = "FailedPostStartHook" // the message of the Killing event

	exitKilled     = 137
	exitTerminated = 143
)

// LogQuery selects the last lines of a container's log.
type LogQuery struct {
	Pod        api.Key
	Container  string
	Previous   bool
	Lines      int
	Timestamps bool
}

func containerStatuses(p *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses)
}

func containersReady(p *corev1.Pod) bool {
	return len(p.Status.ContainerStatuses) > 0 && !slices.ContainsFunc(p.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool { return !c.Ready })
}

// containerSpec returns an empty container if the pod has none of that name.
func containerSpec(p *corev1.Pod, name string) *corev1.Container {
	for _, all := range [][]corev1.Container{p.Spec.Containers, p.Spec.InitContainers} {
		for i := range all {
			if all[i].Name == name {
				return &all[i]
			}
		}
	}
	return &corev1.Container{}
}

// mustKeepRunning reports whether a container is restarted even after a successful exit.
func mustKeepRunning(p *corev1.Pod, name string) bool {
	if policy := containerSpec(p, name).RestartPolicy; policy != nil {
		return *policy == corev1.ContainerRestartPolicyAlways
	}
	return p.Spec.RestartPolicy == corev1.RestartPolicyAlways && slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool { return c.Name == name })
}

// lastExit returns the container's latest exit, or nil.
func lastExit(c *corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
}

// failedExit returns the exit of a container that has failed, or that recently failed and was restarted.
func (q *inquiry) failedExit(p *corev1.Pod, c *corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	exit := lastExit(c)
	switch {
	case exit == nil || p.Status.Phase == corev1.PodSucceeded:
		return nil
	case c.State.Terminated != nil:
		if exit.ExitCode == 0 {
			return nil
		}
		return exit
	case !q.isRecent(exit.FinishedAt.Time) && !keepsRestarting(c, q.now):
		return nil
	case exit.Reason == pod.ReasonUnknown || exit.Reason == pod.ReasonStatusUnknown: // as after a reboot
		return nil
	}
	// The node records a Killing event when it stops a container, so without one the container counts as having
	// exited by itself. A stop for another reason than a probe or hook, such as a changed spec, is not a failure.
	killing := q.killedBecause(p, c.Name, exit)
	killedForFailure := strings.Contains(killing, " probe") || killing == failedHook
	crashed := killing == "" && (exit.ExitCode != 0 || mustKeepRunning(p, c.Name))
	if killedForFailure || crashed {
		return exit
	}
	return nil
}

// podConcern ranks what may be wrong with a pod, without asking its actors.
type podConcern int

const (
	noConcern        podConcern = iota
	possiblyStale               // its configuration may have changed since it started
	possiblyFlapping            // its readiness may keep changing
	minorConcern                // of severity INFO
	majorConcern
)

// podConcernOf finds what the status of a pod's owner may not show. observed are the measurements of its node.
func (q *inquiry) podConcernOf(p *corev1.Pod, observed []*messages.Reason) podConcern {
	if p.Status.Phase == corev1.PodFailed {
		owner := metav1.GetControllerOfNoCopy(p)
		isRecent := func(c corev1.PodCondition) bool { return q.isRecent(c.LastTransitionTime.Time) }
		if owner == nil || owner.Kind != "Job" && slices.ContainsFunc(p.Status.Conditions, isRecent) {
			return majorConcern
		}
		return noConcern
	}
	found := slices.Concat(q.missingConfig(p), q.unreachableDependencies(p), observed)
	for _, c := range containerStatuses(p) {
		if t := q.failedExit(p, &c); t != nil {
			found = append(found, exitReason(&c, t, q.now))
		}
	}
	switch {
	case slices.ContainsFunc(found, needsAttention):
		return majorConcern
	case len(found) > 0:
		return minorConcern
	case q.mayFlap(p):
		return possiblyFlapping
	case q.mayHaveStaleConfig(p):
		return possiblyStale
	}
	return noConcern
}

// refinePod adds to r, which the pod's actors reported, the causes that they do not track.
func (d *diagnosis) refinePod(ctx context.Context, r *messages.Reason, p *corev1.Pod) {
	if p.Status.Phase == corev1.PodFailed && r.State == stateDone {
		why.SetState(r, stateStuck, "PodFailed")
	}
	for _, c := range containerStatuses(p) {
		if i := slices.IndexFunc(r.Causes, func(cause *messages.Reason) bool { return cause.Name == "container "+c.Name }); i >= 0 {
			d.addEvidence(ctx, r.Causes[i], p, &c)
		}
		if p.Status.Reason != api.ReasonEvicted { // the exit would be a result, not a cause
			d.addExit(ctx, r, p, &c)
		}
		if r.Code == "ReadinessFlapping" {
			if failure := d.lastProbeFailure(p, c.Name, pod.Readiness); !failure.Empty() {
				r.Causes = append(r.Causes, why.Of("container "+c.Name, why.Waiting("ProbeFailed", "failed its readiness probe%s", failure)))
			}
		}
	}
	for _, c := range r.Causes {
		d.explainUnreadyName(c, p)
	}
	d.addRolloutConflict(r, p)
	d.addSharedClaim(r, p)
	flagOverdueStart(r, p, d.now)
	addProblem(r, "ContainerStillRunning", "it has not completed", lingeringContainers(p)...)
	addProblem(r, "ConfigMissing", "part of its configuration is missing", d.missingConfig(p)...)
	addProblem(r, "ConfigChanged", "its configuration has changed", d.staleConfig(ctx, p)...)
}

// addExit adds or completes the cause for a container's last exit, if that was a failure.
func (d *diagnosis) addExit(ctx context.Context, r *messages.Reason, p *corev1.Pod, c *corev1.ContainerStatus) {
	name := "container " + c.Name
	spec := containerSpec(p, c.Name)
	exit := lastExit(c)
	if exit == nil {
		return
	}
	var cause *messages.Reason
	if i := slices.IndexFunc(r.Causes, func(c *messages.Reason) bool { return c.Name == name && c.Code == why.CrashLoopBackOff }); i >= 0 {
		cause = r.Causes[i]
	} else if d.failedExit(p, c) != nil {
		cause = why.Of(name, why.Since(exitReason(c, exit, d.now), exit.FinishedAt.Time, time.Time{}))
		addProblem(r, "ContainerRestarted", "a container was restarted recently", cause)
	} else {
		return
	}
	if kind := d.fatalProbe(p, c.Name, exit); kind != "" {
		appendDetail(cause, ": it was killed because it failed its %s probe%s", strings.ToLower(string(kind)), d.lastProbeFailure(p, c.Name, kind))
		if c.State.Running != nil {
			d.addListeners(ctx, cause, p, spec, pod.ProbeOf(spec, kind))
		}
		if kind == pod.Liveness && !strings.Contains(d.lastProbeFailure(p, c.Name, kind).String(), "statuscode: 4") { // a 4xx response comes from an app that has started
			appendDetail(cause, "%s", startupAdvice(p, spec, exit))
		}
	} else if detail := d.exitDetail(p, spec, exit); detail != "" && !d.alreadyShows(cause, api.KeyOf(p), phrase.Plain(detail)) {
		appendDetail(cause, ": %s", detail)
	}
	previousRun := c.State.Running != nil
	d.addLastLines(ctx, cause, p, c.Name, previousRun)
	if exit.Reason == pod.ReasonStartError {
		d.addMistake(cause, p, spec, exit.Message)
	} else {
		d.addMistake(cause, p, spec, "")
	}
}

// exitReason describes a container's last exit. Its severity rises if the container keeps restarting.
func exitReason(c *corev1.ContainerStatus, t *corev1.ContainerStateTerminated, now time.Time) *messages.Reason {
	code := fmt.Sprintf("with code %d", t.ExitCode)
	if t.Reason != "" && t.Reason != "Error" && t.Reason != "Completed" {
		code += " (" + t.Reason + ")"
	}
	if c.State.Terminated != nil {
		return why.Stuck("ContainerFailed", "has exited %s", code)
	}
	r := why.Waiting("ContainerRestarted", "has been restarted %s, and last exited %s", why.Count(max(int(c.RestartCount), 1), "time"), code)
	switch repeats := keepsRestarting(c, now); {
	case repeats && c.RestartCount >= crashRestarts:
		why.SetState(r, stateStuck, "ContainerRestarted")
	case repeats || !c.Ready:
		why.Warn(r)
	}
	return r
}

// startupAdvice returns "" unless a liveness probe may have interrupted a container's startup.
func startupAdvice(p *corev1.Pod, c *corev1.Container, t *corev1.ContainerStateTerminated) string {
	const advice = ": if the app needs longer to start, add a startupProbe"
	switch probe := c.LivenessProbe; {
	case probe == nil || c.StartupProbe != nil:
	case c.ReadinessProbe != nil:
		if slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.PodReady && c.Status == corev1.ConditionFalse && !c.LastTransitionTime.After(t.StartedAt.Time)
		}) {
			return "; that was before the pod became ready" + advice
		}
	default:
		earliestFailure := int64(probe.InitialDelaySeconds + probe.FailureThreshold*probe.PeriodSeconds + probe.TimeoutSeconds)
		gracePeriod := max(ptr.Deref(p.Spec.TerminationGracePeriodSeconds, 0), int64(pod.MinGrace.Seconds()))
		if ranSeconds := t.FinishedAt.Unix() - t.StartedAt.Unix(); ranSeconds <= earliestFailure+gracePeriod {
			return "; that was soon after its start" + advice
		}
	}
	return ""
}

// fatalProbe returns the probe whose failure caused an exit, or "".
func (q *inquiry) fatalProbe(p *corev1.Pod, container string, t *corev1.ContainerStateTerminated) pod.ProbeKind {
	if t.Reason == "OOMKilled" || t.Reason == pod.ReasonStartError {
		return ""
	}
	killing := q.killedBecause(p, container, t)
	for _, kind := range pod.ProbeKinds {
		if strings.Contains(killing, " failed "+strings.ToLower(string(kind))+" probe") {
			return kind
		}
	}
	return ""
}

// lastProbeFailure returns [probetext.Failure] for the last Event of a probe.
func (q *inquiry) lastProbeFailure(p *corev1.Pod, container string, kind pod.ProbeKind) phrase.Text {
	var result string
	if e := q.lastContainerEvent(p, container, "Unhealthy", string(kind)); e != nil {
		_, result, _ = strings.Cut(e.Message, "probe failed: ")
	}
	return probetext.Failure(result, "")
}

// exitDetail explains an exit beyond its code, or returns "".
func (q *inquiry) exitDetail(p *corev1.Pod, spec *corev1.Container, t *corev1.ContainerStateTerminated) string {
	if t.Reason == "OOMKilled" {
		if limit, ok := spec.Resources.Limits[corev1.ResourceMemory]; ok {
			return "it ran out of memory, and its limit is " + limit.String()
		}
		return "it ran out of memory"
	}
	if t.Reason == pod.ReasonStartError {
		if q.withoutOutput { // the runtime quotes the command, with the values of its variables
			return "its command could not be started"
		}
		return t.Message
	}
	switch killing := q.killedBecause(p, spec.Name, t); {
	case killing == failedHook:
		return "it was killed because its postStart hook failed"
	case killing == "" && (t.ExitCode == exitKilled || t.ExitCode == exitTerminated) && spec.LivenessProbe != nil:
		// Events are rate-limited and expire, and the user may not be allowed to read them.
		return "it was stopped by a signal, which is what a failed liveness probe causes"
	case killing == "" && t.ExitCode == 0 && mustKeepRunning(p, spec.Name):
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
	if d.deps.Log == nil || d.forList || d.logsRead == maxLogs || !d.viewer.CanReadLogs(query.Pod) {
		return nil
	}
	d.logsRead++
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	for text := range strings.Lines(d.deps.Log(ctx, query)) {
		if text = logLine(text); text != "" {
			lines = append(lines, text)
		}
	}
	return lines
}

// logLine shortens a line of a log and makes it printable.
func logLine(text string) string {
	return printableLine(shorten.Runes(text, maxLogLine))
}
