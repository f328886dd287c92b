package rules

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/podrestart"
	"github.com/troupe-sh/troupe/api/probetext"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file finds a pod's crashes, restarts and failed probes in its status and Events. The pod's actors report only
// what it waits for now, such as a back-off, so these rules cover a pod that has failed, or runs again after a failure.
// The rules are the functions that return findings, and Core gives their stages.
//
// An exit is not always a failure. The node may have stopped the container (stopOfRun), or the app may exit on purpose
// and rely on its restart (exitedDeliberately). A background pod has no port that a Service or host port publishes, such
// as a queue's consumer; see [graph.IsWorker].

const (
	// replacementWindow is how long after a node's failure a new pod is taken for a replacement of one of its pods.
	replacementWindow = 6 * time.Minute
	// An exit with code 0 is taken for deliberate after a run of minDeliberateRun, as that of a server with a time limit.
	// A background pod needs only minBackgroundRun, which excludes a missing command and a daemon that detaches.
	minDeliberateRun = 2 * time.Minute
	minBackgroundRun = 2 * time.Second
)

func containerStatuses(p *corev1.Pod) []corev1.ContainerStatus {
	if len(p.Status.InitContainerStatuses) == 0 {
		return p.Status.ContainerStatuses
	}
	return slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses)
}

func containersReady(p *corev1.Pod) bool {
	return len(p.Status.ContainerStatuses) > 0 && !slices.ContainsFunc(p.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool { return !c.Ready })
}

// firstStart returns when the last container of p began its first run. After restarts, only p's creation is known.
func firstStart(p *corev1.Pod) time.Time {
	at := p.CreationTimestamp.Time
	for _, c := range p.Status.ContainerStatuses {
		if c.RestartCount == 0 && c.State.Running != nil {
			at = latest(at, c.State.Running.StartedAt.Time)
		}
	}
	return at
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

// isOmittedFailure reports whether screening skips p, a failed pod that needs no attention. That is a Job's pod, for
// which the Job reports, or an old failure of a pod that has a controller or was meant to run once.
func isOmittedFailure(v view.View, p *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(p)
	isStillNeeded := owner == nil && p.Spec.RestartPolicy != corev1.RestartPolicyNever
	if !v.Screening || p.Status.Phase != corev1.PodFailed || isStillNeeded {
		return false
	}
	isRecent := func(c corev1.PodCondition) bool { return v.IsRecent(c.LastTransitionTime.Time) }
	isOfJob := owner != nil && owner.Kind == "Job"
	return isOfJob || !slices.ContainsFunc(p.Status.Conditions, isRecent)
}

// failedPod marks a pod in the phase Failed as stuck. Its actor waits for nothing, and so reports it as done.
func failedPod(v view.View, p *corev1.Pod) []rule.Finding {
	if p.Status.Phase != corev1.PodFailed || v.Reason.State != rule.Done || isOmittedFailure(v, p) {
		return nil
	}
	return rule.Restate(v.Reason, why.Stuck(catalog.PodFailed, ""))
}

var recentRestart = rule.But(catalog.ContainerRestarted, "a container was restarted recently")

// failedContainers finds the failed exits that the pod's actors do not report as a crash loop.
func failedContainers(v view.View, p *corev1.Pod) (found []rule.Finding) {
	if p.Status.Reason == api.ReasonEvicted || isOmittedFailure(v, p) { // an eviction causes exits
		return nil
	}
	for _, c := range containerStatuses(p) {
		reported := slices.ContainsFunc(v.Reason.Causes, func(r *messages.Reason) bool { return why.IsOfContainer(c.Name, r) && judge.IsExit(r) })
		if reported || !hasFailed(v, p, &c) {
			continue
		}
		exit := why.OfContainer(c.Name, since(judge.LastExit(&c).FinishedAt.Time, exitReason(v, p, &c)))
		if retriesFailedStart(v, p, &c) {
			found = append(found, aheadOfProbes(v, exit)...)
		} else {
			found = append(found, rule.Causes(recentRestart, exit)...)
		}
	}
	return found
}

// hasFailed reports whether a container has failed, or recently failed and was restarted.
func hasFailed(v view.View, p *corev1.Pod, c *corev1.ContainerStatus) bool {
	exit := judge.LastExit(c)
	switch {
	case exit == nil || p.Status.Phase == corev1.PodSucceeded:
		return false
	case c.State.Terminated != nil:
		return exit.ExitCode != 0 && !isStoppedSidecar(p, c)
	case !v.IsRecent(exit.FinishedAt.Time) && !judge.KeepsRestarting(c, v.Now):
		return false
	case exit.Reason == pod.ReasonUnknown || exit.Reason == pod.ReasonStatusUnknown: // as after a reboot
		return false
	case podrestart.ExplainsLastExit(p, c):
		return false
	}
	// A stop for another reason than a probe or hook, such as a changed spec, is not a failure.
	if cause, stopped := stopOfRun(v, p, c.Name, exit); stopped {
		return cause != ""
	}
	return exit.ExitCode != 0 || mustKeepRunning(p, c.Name)
}

// isStoppedSidecar reports whether c, which has terminated, is a sidecar that ran until the pod's work had ended.
func isStoppedSidecar(p *corev1.Pod, c *corev1.ContainerStatus) bool {
	workEnded := false // a container that is not restarted has exited, and none ran longer than c
	for _, other := range containerStatuses(p) {
		exit := other.State.Terminated
		if mustKeepRunning(p, other.Name) {
			continue
		}
		if other.State.Running != nil || exit != nil && exit.FinishedAt.After(c.State.Terminated.FinishedAt.Time) {
			return false
		}
		workEnded = workEnded || exit != nil
	}
	return workEnded && p.Spec.RestartPolicy != corev1.RestartPolicyAlways && mustKeepRunning(p, c.Name)
}

// exitReason describes a container's last exit. Its severity rises if the container keeps restarting.
func exitReason(v view.View, p *corev1.Pod, c *corev1.ContainerStatus) *messages.Reason {
	t := judge.LastExit(c)
	code := fmt.Sprintf("with code %d", t.ExitCode)
	if t.Reason != "" && t.Reason != "Error" && t.Reason != "Completed" {
		code += " (" + t.Reason + ")"
	}
	if c.State.Terminated != nil {
		return why.Stuck(catalog.ContainerFailed, "has exited %s", code)
	}
	// Without the restarts, the headline is the same as during the back-off.
	restarts := phrase.Incidental(" been restarted %s, and last", why.Count(max(int(c.RestartCount), 1), "time"))
	r := why.Waiting(catalog.ContainerRestarted, "has%s exited %s", restarts, code)
	switch repeats := judge.KeepsRestarting(c, v.Now); {
	case exitedDeliberately(v, p, c): // however often it happens, the severity stays
	case repeats && podrestart.Unrequested(p, c) >= judge.CrashRestarts:
		why.SetState(r, rule.Stuck, catalog.ContainerRestarted)
	case repeats || !c.Ready:
		why.Warn(r)
	}
	return r
}

// exitedDeliberately reports whether a container's last run seems to have ended by design: with code 0, after a
// useful time, and not because the node stopped it.
func exitedDeliberately(v view.View, p *corev1.Pod, c *corev1.ContainerStatus) bool {
	minRun, isBackground := minDeliberateRun, graph.IsWorker(v, p)
	if isBackground {
		minRun = minBackgroundRun
	}
	exit := judge.LastExit(c)
	if exit == nil || exit.ExitCode != 0 || exit.FinishedAt.Sub(exit.StartedAt.Time) < minRun {
		return false
	}
	_, stopped := stopOfRun(v, p, c.Name, exit)
	neverServed := !isBackground && hasReadinessProbe(p, c) && isUnreadySince(p, exit.StartedAt)
	return !stopped && !neverServed
}

// pausesBetweenRuns restates a background pod's CrashLoopBackOff after a deliberate exit as a normal wait. For a pod
// that serves a port, the same pause is an outage.
func pausesBetweenRuns(v view.View, p *corev1.Pod) (found []rule.Finding) {
	for _, c := range containerStatuses(p) {
		for _, cause := range v.Reason.Causes {
			backsOff := cause.Code == catalog.CrashLoopBackOff && why.IsOfContainer(c.Name, cause)
			isPause := backsOff && why.VariantOf(cause) == catalog.ExitedCleanly && exitedDeliberately(v, p, &c)
			if isPause && graph.IsWorker(v, p) {
				found = append(found, rule.Restate(cause, why.Waiting(catalog.ContainerRestarted, ""))...)
			}
		}
	}
	return found
}

// stopOfRun is stopSince for the run that ended with exit.
func stopOfRun(v view.View, p *corev1.Pod, container string, exit *corev1.ContainerStateTerminated) (cause catalog.Variant, stopped bool) {
	if exit.Reason == pod.ReasonStartError { // its start time is the Unix epoch, before the stops of all earlier runs
		return "", false
	}
	return stopSince(v, p, container, exit.StartedAt)
}

// stopSince reports whether the node has stopped a container since start, according to its last Killing Event. cause
// is the probe or hook that failed, and is empty after any other stop.
func stopSince(v view.View, p *corev1.Pod, container string, start metav1.Time) (cause catalog.Variant, stopped bool) {
	events := containerEvents(v, p, container, "Killing")
	if len(events) == 0 || view.EventTime(events[0]).Before(start.Truncate(time.Second)) {
		return "", false
	}
	return probetext.StopCause(events[0].Message), true
}

// lastProbeResult returns the result in the last Event of a probe, or "".
func lastProbeResult(v view.View, p *corev1.Pod, container string, kind pod.ProbeKind) string {
	for _, e := range containerEvents(v, p, container, "Unhealthy") {
		if result, ok := probetext.Result(string(kind), e.Message); ok {
			return result
		}
	}
	return ""
}

func containerEvents(v view.View, p *corev1.Pod, container, reason string) []*corev1.Event {
	return slices.DeleteFunc(v.Events(p), func(e *corev1.Event) bool {
		return e.Reason != reason || !strings.HasSuffix(e.InvolvedObject.FieldPath, "{"+container+"}")
	})
}

// flappingReadiness adds the last probe results to a pod whose actor reports that its readiness flaps. For other
// pods, it tells screening whether that actor is worth a query.
func flappingReadiness(v view.View, p *corev1.Pod) (found []rule.Finding) {
	if v.Reason.Code != catalog.ReadinessFlapping {
		return rule.ExamineIf(mayFlap(v, p))
	}
	for _, c := range containerStatuses(p) {
		if failure := probetext.Failure(lastProbeResult(v, p, c.Name, pod.Readiness), ""); !failure.Empty() {
			found = append(found, rule.Causes(rule.Notice, why.OfContainer(c.Name, why.Waiting(catalog.ProbeFailed, "failed its readiness probe%s", failure)))...)
		}
	}
	return found
}

// mayFlap reports whether a pod became ready recently, and well after its start. Only its node knows how often
// its readiness has changed.
func mayFlap(v view.View, p *corev1.Pod) bool {
	const wellAfter = 30 * time.Second
	ready := podutil.GetPodReadyCondition(p.Status)
	return ready != nil && ready.Status == corev1.ConditionTrue && v.IsRecent(ready.LastTransitionTime.Time) &&
		!slices.ContainsFunc(p.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool {
			return c.State.Running == nil || ready.LastTransitionTime.Sub(c.State.Running.StartedAt.Time) < wellAfter
		})
}

// failedKill makes screening select a pod with a container that cannot be killed for its restart. Only an Event
// shows that, because the status still looks healthy.
func failedKill(v view.View, p *corev1.Pod) []rule.Finding {
	isFailedKill := func(e *corev1.Event) bool { return e.Reason == catalog.KillFailed && v.IsRecent(view.EventTime(e)) }
	return rule.ExamineIf(v.Screening && v.HasRecentWarning(api.KeyOf(p)) && slices.ContainsFunc(v.Events(p), isFailedKill))
}

// lingeringContainers returns the containers that keep a batch pod running after another has completed.
func lingeringContainers(_ view.View, p *corev1.Pod) []rule.Finding {
	var causes []*messages.Reason
	all := p.Status.ContainerStatuses
	i := slices.IndexFunc(all, func(c corev1.ContainerStatus) bool {
		return c.State.Terminated != nil && c.State.Terminated.ExitCode == 0
	})
	if i < 0 || p.Spec.RestartPolicy == corev1.RestartPolicyAlways {
		return nil
	}
	for _, c := range all {
		if c.State.Running != nil {
			causes = append(causes, why.OfContainer(c.Name, why.Waiting(catalog.ContainerStillRunning,
				"is still running after container %s has completed: if it is a sidecar, make it an init container with restartPolicy Always", all[i].Name)))
		}
	}
	return rule.Causes(rule.But(catalog.ContainerStillRunning, "it has not completed"), causes...)
}

// lostPodNode attributes a pod's failure to a node that is down: its own, or one whose pod it seems to replace.
func lostPodNode(v view.View, p *corev1.Pod) []rule.Finding {
	namesNode := slices.ContainsFunc(v.Reason.Causes, func(c *messages.Reason) bool { return c.Resource == "nodes" })
	if !rule.IsProblem(v.Reason) || namesNode {
		return nil
	}
	for _, n := range view.AllOf[*corev1.Node](v, "") {
		ready := nodecondition.Ready(n)
		createdAfter := p.CreationTimestamp.Sub(ready.LastTransitionTime.Time)
		isReplacement := v.Reason.Code == catalog.Unschedulable && createdAfter >= 0 && createdAfter < replacementWindow
		if ready.Status != corev1.ConditionTrue && (p.Spec.NodeName == n.Name || isReplacement) {
			found := rule.Attribute(api.KeyOf(n))
			if v.Reason.Code == catalog.NotReady { // the failures of its containers are consequences
				return rule.First(found)
			}
			return found
		}
	}
	return nil
}
