package reasons

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

// This file adds evidence to a container's failure in "troupe why": its last log lines, and the ports on which it
// listens.

// addEvidence completes the cause that an actor or an observer reported for a container that has not exited.
func (d *diagnosis) addEvidence(ctx context.Context, cause *messages.Reason, p *corev1.Pod, c *corev1.ContainerStatus) {
	spec := containerSpec(p, c.Name)
	switch cause.Code {
	case "ProbeFailed":
		probe := spec.ReadinessProbe
		if spec.StartupProbe != nil && !ptr.Deref(c.Started, false) {
			probe = spec.StartupProbe
		}
		d.addListeners(ctx, cause, p, spec, probe)
	case "InitContainerRunning", "ProcessOOMKilled", "ProcessLimit", "SharedMemoryFull": // these get only the log lines
	default:
		return
	}
	const previousRun = false
	d.addLastLines(ctx, cause, p, c.Name, previousRun)
	d.addMistake(cause, p, spec, "") // there is no start error
}

// addLastLines adds the end of a container's log to r.
func (d *diagnosis) addLastLines(ctx context.Context, r *messages.Reason, p *corev1.Pod, container string, previous bool) {
	r.Output = d.readLog(ctx, LogQuery{Pod: api.KeyOf(p), Container: container, Previous: previous, Lines: logLines})
	if len(r.Output) > 0 && !slices.ContainsFunc(r.Parts, isLastOutput) {
		appendDetail(r, "%s", phrase.LastOutput(summaryLine(r.Output)))
	}
}

func isLastOutput(p *messages.TextPart) bool {
	return phrase.IsLog(p) && strings.HasPrefix(p.Text, phrase.OutputPrefix)
}

// appendDetail adds to the text of r, before the container's last output if the text quotes it. Unlike
// [why.Append], it adds after a quoted probe response.
func appendDetail(r *messages.Reason, format string, args ...any) {
	at := slices.IndexFunc(r.Parts, isLastOutput)
	if at < 0 {
		at = len(r.Parts)
	}
	detail := phrase.Format(format, args...).Parts()
	parts := slices.Concat(r.Parts[:at], detail, r.Parts[at:])
	why.SetText(r, phrase.FromParts(parts...))
}

// addListeners adds what a pod listens on, if that is not the port of a probe. It adds nothing if the pod can
// redirect packets or may have its own network stack, because its sockets then do not show which ports work.
func (d *diagnosis) addListeners(ctx context.Context, r *messages.Reason, p *corev1.Pod, c *corev1.Container, probe *corev1.Probe) {
	port := probedPort(c, probe)
	if port == 0 || !socketsAreConclusive(p, corev1.ProtocolTCP) {
		return
	}
	if list, err := d.sockets(ctx, p); err == nil {
		if text := notListening(p, list, target{port: port, protocol: corev1.ProtocolTCP}); text != "" {
			appendDetail(r, "; %s", text)
		}
	}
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

// lingeringContainers returns the containers that keep a batch pod running after another has completed.
func lingeringContainers(p *corev1.Pod) (causes []*messages.Reason) {
	all := p.Status.ContainerStatuses
	i := slices.IndexFunc(all, func(c corev1.ContainerStatus) bool {
		return c.State.Terminated != nil && c.State.Terminated.ExitCode == 0
	})
	if i < 0 || p.Spec.RestartPolicy == corev1.RestartPolicyAlways {
		return nil
	}
	for _, c := range all {
		if c.State.Running != nil {
			causes = append(causes, why.Of("container "+c.Name, why.Waiting("ContainerStillRunning",
				"is still running after container %s has completed: if it is a sidecar, make it an init container with restartPolicy Always", all[i].Name)))
		}
	}
	return causes
}
