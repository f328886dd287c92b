package inspect

import (
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/internal/shorten"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// containerLookupTimeout keeps "actors describe" usable on a node that cannot reach the control plane.
const containerLookupTimeout = 2 * time.Second

// describeActor prints an actor's details. container is nil unless the actor manages one.
func describeActor(w io.Writer, a *messages.Actor, container *corev1.ContainerStatus, now time.Time) error {
	line := func(name, format string, values ...any) {
		fmt.Fprintf(w, "%-14s %s\n", name+":", fmt.Sprintf(format, values...))
	}
	line("Actor", "%s", a.Path)
	line("Node", "%s", a.Node)
	line("Why", "%s", a.Why) // the actor's purpose
	line("State", "%s", a.State)
	if a.RetryTime != nil {
		line("Next retry", "%s", actorview.Due(a.RetryTime, now))
	}
	if s := a.Supervision; s != nil {
		line("Supervisor", "%s (%s)", s.Supervisor, s.Strategy)
		line("Restart limit", "%s", actorview.RestartBudget(s))
	}
	if a.Handling != "" {
		line("Busy with", "%s for %s", a.Handling, formatProtoDuration(a.HandlingFor))
	}
	line("Mailbox", "%d", a.Mailbox)
	if a.Mailbox > 0 {
		line("Oldest", "waits for %s", formatProtoDuration(a.Oldest))
	}
	line("Handled", "%d in %s", a.Handled, formatProtoDuration(a.Busy))
	line("Slowest", "%s", slowestMessage(a))
	line("Restarts", "%d", a.Restarts)
	if container != nil {
		line("Container", "%s", containerRestarts(container))
	}
	label := "Waits for:"
	for _, p := range a.Pending {
		fmt.Fprintf(w, "%-14s %s\n", label, actorview.Pending(p, now))
		label = ""
	}
	if a.LastFailure == "" {
		line("Last failure", "<none>")
		return nil
	}
	label = "Failures:"
	for _, f := range a.RecentFailures {
		fmt.Fprintf(w, "%-14s %s ago, at %s: %s\n", label, actorview.Elapsed(f.Time, now), f.Message, shorten.Runes(safetext.Line(f.Reason, safetext.MaxMessage), 80))
		label = ""
	}
	line("Last failure", "%s ago, at a message %s", actorview.Elapsed(a.LastFailureTime, now), a.LastMessage)
	_, err := fmt.Fprintf(w, "  %s\n%s\n", strings.ReplaceAll(a.LastFailure, "\n", "\n  "), indent(a.LastStack))
	return err
}

// restartWarning returns a warning if failing a, or failing it once more, terminates the agent.
func restartWarning(a *messages.Actor) string {
	s := a.GetSupervision()
	onlyRetries := a.GetRetryTime() != nil // the actor is suspended, so a restart retries it without a new failure
	switch {
	case s.GetAtLimit() != messages.ActorLimitAction_ACTOR_LIMIT_ACTION_EXIT || onlyRetries || s.RestartsLeft > 1:
		return ""
	case s.RestartsLeft == 1:
		return fmt.Sprintf("%s reaches its restart limit of %s: another failure within that time terminates the agent on node %s", a.Path, actorview.RestartLimit(s), a.Node)
	}
	return fmt.Sprintf("%s exceeds its restart limit of %s, which terminates the agent on node %s", a.Path, actorview.RestartLimit(s), a.Node)
}

func containerRestarts(c *corev1.ContainerStatus) string {
	text := fmt.Sprintf("restart count %d", c.RestartCount)
	for _, exit := range []*corev1.ContainerStateTerminated{c.State.Terminated, c.LastTerminationState.Terminated} {
		if exit != nil {
			return fmt.Sprintf("%s, last exit code %d (%s)", text, exit.ExitCode, exit.Reason)
		}
	}
	return text
}

// containerOfActor returns the status of the container that a manages, or nil if it manages none. The path
// of such an actor is node/pods/NAMESPACE.POD.UID-PREFIX/CONTAINER.
func containerOfActor(ctx context.Context, c *sdk.Client, a *messages.Actor) (*corev1.ContainerStatus, error) {
	if a.Kind != containerKind {
		return nil, nil
	}
	worker := path.Base(path.Dir(a.Path))
	uidSuffix := path.Ext(worker)
	namespace, name, _ := strings.Cut(strings.TrimSuffix(worker, uidSuffix), ".")
	ctx, cancel := context.WithTimeout(ctx, containerLookupTimeout)
	defer cancel()
	// Version 0 reads the server's own replica, which works without a leader.
	p, err := sdk.For[*corev1.Pod](c).Namespace(namespace).Get(ctx, name, metav1.GetOptions{ResourceVersion: "0"})
	// A pod with another UID is a replacement of the same name.
	if err != nil || !strings.HasPrefix("."+string(p.UID), uidSuffix) {
		return nil, err
	}
	for _, status := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses, p.Status.EphemeralContainerStatuses) {
		if status.Name == path.Base(a.Path) {
			return &status, nil
		}
	}
	return nil, nil
}
