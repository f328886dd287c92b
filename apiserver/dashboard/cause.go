package dashboard

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// cause is the root cause of a problem.
type cause struct {
	reason
	Headline  string
	Elsewhere bool   // the page's own object has no problem
	Object    cell   // that has the cause; empty if the explanation has only one line
	Logs      string // a link
}

// HeadlineHasOutput reports whether the log lines would only repeat the headline.
func (c *cause) HeadlineHasOutput() bool {
	return len(c.Output) == 1 && strings.Contains(c.Headline, c.Output[0])
}

func (p *Page) causeOf(r *messages.Reason) *cause {
	root := rootcause.Of(r)
	c := &cause{reason: p.reasonOf(root, 0), Headline: rootcause.Whole(r), Logs: p.failureLog(r)}
	c.NextStep = r.NextStep
	c.Notes = notesOf(r)
	if key := why.KeyOf(rootcause.Object(r)); root != r && key.Resource != "" {
		c.Object = p.reference(key)
		c.Object.Text = why.Kind(key.Resource) + " " + key.Name
	}
	return c
}

// omitRepeated removes the log lines, the notes and the next step that c shows.
func (r *reason) omitRepeated(c *cause) {
	r.NextStep = ""
	if slices.Equal(r.Output, c.Output) {
		r.Output, r.Traceback = nil, nil
	}
	if slices.Equal(r.Notes, c.Notes) {
		r.Notes = nil
	}
	for i := range r.Causes {
		r.Causes[i].omitRepeated(c)
	}
}

// failureLog returns a link to the log of the last pod on the way to the root cause of r, or "".
func (p *Page) failureLog(r *messages.Reason) string {
	if r != nil {
		for _, step := range slices.Backward(rootcause.Chain(r)) {
			if step.Resource == podResource {
				return p.podLog(step)
			}
		}
	}
	return ""
}

// failingContainer returns the first container among the causes of a pod's reason, or else the default one.
func failingContainer(o *corev1.Pod, r *messages.Reason) (name string, exited bool) {
	containers := allContainers(o)
	for _, cause := range r.Causes {
		for _, c := range containers {
			if why.IsOfContainer(c.Name, cause) {
				return c.Name, judge.IsExit(cause)
			}
		}
	}
	return defaultContainer(o), false
}

// podLog returns a link to the container and the run that the reason of a pod is about. It is "" if the
// user cannot read that log, or the container has never started.
func (p *Page) podLog(r *messages.Reason) string {
	o := journal.LookupOrSkip[*corev1.Pod](p.Hub, why.KeyOf(r))
	if o == nil || p.logsCell(o, "").empty() {
		return ""
	}
	container, exited := failingContainer(o, r)
	switch s := containerStatus(o, container); {
	case s.State.Waiting != nil && s.LastTerminationState.Terminated == nil:
		return ""
	case s.State.Running != nil && exited:
		return logsLink(api.KeyOf(o), container) + "&previous=yes"
	}
	return logsLink(api.KeyOf(o), container)
}
