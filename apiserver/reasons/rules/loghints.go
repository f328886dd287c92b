package rules

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/podlogs"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// loggedErrors returns a hint if a container that seems to work has logged errors, and otherwise nil.
func loggedErrors(v view.View, p *corev1.Pod, c *corev1.Container) []rule.Finding {
	text := "logs errors"
	if p.Status.Phase == corev1.PodSucceeded {
		text = "exited with code 0, but logged errors"
	} else if !slices.ContainsFunc(p.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool { return s.Name == c.Name && s.Ready }) {
		return nil
	}
	log, began := podlogs.CurrentErrors(v, p, c.Name)
	if len(log.Lines) == 0 {
		return nil
	}
	r := since(began, why.Waiting(catalog.ErrorsInLog, "%s%s", text, log.Summary))
	r.Output = log.Lines
	r.StackFrames = log.StackFrames
	return append(rule.Causes(rule.Notice, r), explainMistake(v, r, p, c, "", log.Messages[c.Name])...) // there is no start error
}
