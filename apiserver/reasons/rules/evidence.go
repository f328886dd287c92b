package rules

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/probetext"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/podlogs"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file adds evidence to a container's failure: why it exited, what it logged, and the ports on which it listens.

const (
	exitKilled     = 137
	exitTerminated = 143
)

// codesWithLog are those of a running container whose log helps.
var codesWithLog = []string{catalog.InitContainerRunning, catalog.ProcessOOMKilled, catalog.ProcessLimit, catalog.SharedMemoryFull}

func containerEvidence(v view.View, p *corev1.Pod) (found []rule.Finding) {
	for _, c := range containerStatuses(p) {
		spec := containerSpec(p, c.Name)
		for _, cause := range v.Reason.Causes {
			startError, outOfMemory := "", cause.Code == catalog.ProcessOOMKilled
			switch exit := judge.LastExit(&c); {
			case !why.IsOfContainer(c.Name, cause):
				continue
			case judge.IsExit(cause) && exit != nil:
				found = append(found, explainExit(v, cause, p, &c)...)
				outOfMemory = why.ExitVariant(exit) == catalog.OutOfMemory
				if exit.Reason == pod.ReasonStartError {
					startError = exit.Message
				}
			case cause.Code == catalog.ProbeFailed && spec.StartupProbe != nil && !ptr.Deref(c.Started, false):
				found = append(found, otherListeners(v, cause, p, spec, pod.Startup)...)
			case cause.Code == catalog.ProbeFailed:
				found = append(found, otherListeners(v, cause, p, spec, pod.Readiness)...)
			case !slices.Contains(codesWithLog, cause.Code):
				continue
			}
			log := containerLog(v, cause, p, &c)
			if outOfMemory { // which is the cause, whatever the log says
				log.Summary = phrase.Incidental("%s", log.Summary)
			}
			found = append(found, quoteLog(v, cause, log)...)
			if !outOfMemory {
				found = append(found, explainMistake(v, cause, p, spec, startError, log.Messages[c.Name])...)
			}
		}
	}
	return found
}

var fatalProbes = map[catalog.Variant]pod.ProbeKind{catalog.LivenessFailed: pod.Liveness, catalog.StartupFailed: pod.Startup}

// explainExit explains a container's last exit beyond its code.
func explainExit(v view.View, cause *messages.Reason, p *corev1.Pod, c *corev1.ContainerStatus) (found []rule.Finding) {
	exit, spec := judge.LastExit(c), containerSpec(p, c.Name)
	stop, stopped := stopOfRun(v, p, c.Name, exit)
	variant := why.ExitVariant(exit)
	if variant != catalog.OutOfMemory && variant != catalog.StartError {
		variant = cmp.Or(stop, why.VariantOf(cause), variant)
	}
	found = rule.Classify(cause, variant)
	because := func(format string, args ...any) []rule.Finding {
		return append(found, rule.Detail(cause, phrase.Format(": "+format, args...))...)
	}
	limit, hasLimit := spec.Resources.Limits[corev1.ResourceMemory]
	signaled := exit.ExitCode == exitKilled || exit.ExitCode == exitTerminated
	switch kind := fatalProbes[variant]; {
	case kind != "":
		result := lastProbeResult(v, p, c.Name, kind)
		found = because("it was killed because it failed its %s probe%s", strings.ToLower(string(kind)), probetext.Failure(result, ""))
		class := probetext.Classify(result)
		if c.State.Running != nil && (class == catalog.ProbeRefused || class == "") { // any other result came from the right port
			found = append(found, otherListeners(v, cause, p, spec, kind)...)
		}
		if kind == pod.Liveness && class != catalog.ProbeRejected { // a 4xx response comes from an app that has started
			found = append(found, rule.Detail(cause, phrase.Plain(startupAdvice(p, spec, exit)))...)
		}
	case variant == catalog.OutOfMemory && hasLimit:
		return because("it ran out of memory, and its limit is %s", limit.String())
	case variant == catalog.OutOfMemory:
		return because("it ran out of memory")
	case variant == catalog.StartError && v.Purpose == view.Background: // the runtime quotes the command, with the values of its variables
		return because("its command could not be started")
	case variant == catalog.StartError && !v.Shows(cause, api.KeyOf(p), phrase.Plain(exit.Message)):
		return because("%s", exit.Message)
	case why.VariantOf(cause) == catalog.HookFailed: // its actor has quoted the error
	case variant == catalog.HookFailed:
		return because("it was killed because its postStart hook failed")
	case !stopped && signaled && spec.LivenessProbe != nil:
		// Events are rate-limited and expire, and the user may not be allowed to read them.
		return because("it was stopped by a signal, which is what a failed liveness probe causes")
	case !stopped && exit.ExitCode == 0 && mustKeepRunning(p, c.Name):
		return because("its command finished, but restartPolicy Always expects it to keep running")
	}
	return found
}

// startupAdvice returns "" unless a liveness probe may have interrupted a container's startup.
func startupAdvice(p *corev1.Pod, c *corev1.Container, t *corev1.ContainerStateTerminated) string {
	const advice = ": if the app needs longer to start, add a startupProbe"
	switch probe := c.LivenessProbe; {
	case probe == nil || c.StartupProbe != nil:
	case c.ReadinessProbe != nil:
		if isUnreadySince(p, t.StartedAt) {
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

// otherListeners says what a pod listens on, if that is known and is not the port of a probe.
func otherListeners(v view.View, cause *messages.Reason, p *corev1.Pod, c *corev1.Container, kind pod.ProbeKind) []rule.Finding {
	if port := probedPort(c, pod.ProbeOf(c, kind)); port != 0 {
		if check := checkSockets(v, []graph.Endpoint{{Pod: p, Port: port, Protocol: corev1.ProtocolTCP}}); check.failed > 0 {
			return rule.Detail(cause, phrase.Plain("; "+check.problem))
		}
	}
	return nil
}

// probedPort returns the port of its own pod that a probe connects to, or 0.
func probedPort(c *corev1.Container, probe *corev1.Probe) int32 {
	var port intstr.IntOrString
	switch {
	case probe == nil:
	case probe.GRPC != nil:
		return probe.GRPC.Port
	case probe.HTTPGet != nil && probe.HTTPGet.Host == "":
		port = probe.HTTPGet.Port
	case probe.TCPSocket != nil && probe.TCPSocket.Host == "":
		port = probe.TCPSocket.Port
	}
	for _, named := range c.Ports {
		if port.Type == intstr.String && named.Name == port.StrVal {
			return named.ContainerPort
		}
	}
	return port.IntVal
}

// containerLog returns what a pod logged when one of its containers failed.
func containerLog(v view.View, cause *messages.Reason, p *corev1.Pod, c *corev1.ContainerStatus) podlogs.Quotation {
	exit, spec := judge.LastExit(c), containerSpec(p, c.Name)
	if !judge.IsExit(cause) || exit == nil {
		started := ptr.Deref(c.State.Running, corev1.ContainerStateRunning{}).StartedAt.Time
		return podlogs.Quote(v, p, c.Name, podlogs.Unhealthy(c.Name, started, cause.Since.AsTime(), v.Now))
	}
	failure := podlogs.Exit(c.Name, exit)
	for _, e := range first(1, containerEvents(v, p, c.Name, "Killing")) {
		at, kind := view.EventTime(e), fatalProbes[probetext.StopCause(e.Message)]
		hasRun := exit.Reason != pod.ReasonStartError
		stoppedThisRun := hasRun && !at.Before(exit.StartedAt.Time) && !at.After(exit.FinishedAt.Time)
		if kind != "" && stoppedThisRun && pod.ProbeOf(spec, kind) != nil {
			failure = podlogs.Killed(c.Name, exit, pod.ProbeOf(spec, kind), at)
		}
	}
	log := podlogs.Quote(v, p, c.Name, failure)
	hasOwnMessage := exit.Message != "" && spec.TerminationMessagePolicy != corev1.TerminationMessageFallbackToLogsOnError
	if hasOwnMessage && slices.ContainsFunc(cause.Parts, phrase.IsLogLine) { // its actor has quoted the termination message
		log.Summary = phrase.Text{}
	}
	return log
}

// quoteLog attaches a log to cause. A list gets only the most telling line.
func quoteLog(v view.View, cause *messages.Reason, log podlogs.Quotation) []rule.Finding {
	if v.Purpose != view.Single {
		return rule.Quote(cause, log.Summary, nil)
	}
	return rule.WithStackFrames(log.StackFrames, rule.Quote(cause, log.Summary, log.Lines))
}
