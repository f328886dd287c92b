// Package podlogs reads what a pod logged when it failed, and what it logs while it works. Its reads are bounded,
// whatever the size of a log.
package podlogs

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/apiserver/reasons/logpattern"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

const maxContainers = 6 // of one pod

// Quotation is what a pod logged about a failure. It is empty if the log is unavailable to the user.
type Quotation struct {
	Summary     phrase.Text // ends a sentence with the most telling line
	Container   string      // of that line
	Lines       []string
	StackFrames []int32 // indexes of Lines
	// Messages has the lines of each container that may explain the failure, the most telling last.
	Messages map[string][]string
}

// Quote returns what the containers of a pod logged about a failure. The lines of other containers than main start
// with their container's name.
func Quote(v view.View, p *corev1.Pod, main string, f Failure) Quotation {
	if v.Screening || !v.Optional().NeedLogs(api.KeyOf(p)) {
		return Quotation{}
	}
	type request struct {
		pod     api.Key
		main    string
		failure Failure
	}
	return view.Once(v, request{api.KeyOf(p), main, f}, func() Quotation { return quote(v.Optional(), p, main, f) })
}

func quote(v view.View, p *corev1.Pod, main string, f Failure) Quotation {
	var entries []logpattern.Entry
	var last []logpattern.Pattern
	var baseline logpattern.Baseline
	for _, r := range runsAt(v, p, main, f) {
		logged, whole := r.around(f.Moment)
		if len(logged) == 0 {
			continue
		}
		if r.query.Container == f.Container {
			last = logpattern.Last(logged)
		}
		entries = append(entries, logged...)
		addLastGoodRevision(v, &baseline, p, r.query.Container)
		mayNeverHaveWorked := f.workedUntil.Sub(p.CreationTimestamp.Time) < startupTime
		if f.workedUntil.IsZero() || baseline.Covers(r.query.Container) && mayNeverHaveWorked {
			continue
		}
		baseline.Add(logged, f.workedUntil)
		if !whole {
			r.addBaseline(&baseline, f.workedUntil)
		}
	}
	patterns := append(logpattern.Telling(logpattern.Rank(entries, baseline, f.Moment)), last...)
	if len(patterns) == 0 {
		return Quotation{}
	}
	filter := masking.For(v, api.KeyOf(p))
	q := quotation(patterns, main, filter)
	if len(last) > 0 && len(last[0].Lines) == 1 && slices.Equal(patterns[0].Lines, last[0].Lines) {
		q.Summary = phrase.LastOutput(maskedSummary(last[0].Entry, filter))
	}
	q.Summary = withRole(q.Summary, patterns[0], f)
	return q
}

// withRole decides whether a headline starts with summary, which quotes best, ends with it, or omits it.
func withRole(summary phrase.Text, best logpattern.Pattern, f Failure) phrase.Text {
	switch {
	case !best.Near || best.IsAccess():
		return phrase.Incidental("%s", summary)
	case best.IsError() && !best.Usual:
		return summary.AsError()
	case best.IsError() || best.New || f.exited:
		return summary // it may or may not be related
	}
	return phrase.Incidental("%s", summary)
}

// maskedSummary masks e first, because a summary can cut off the part by which a credential is recognized.
func maskedSummary(e logpattern.Entry, filter masking.Filter) string {
	e.Lines = filter.Lines(e.Lines)
	return e.Summary()
}

func quotation(patterns []logpattern.Pattern, main string, filter masking.Filter) Quotation {
	const maxMessages = 10
	best := patterns[0]
	q := Quotation{
		Summary: phrase.Logged(best.Label(main) + maskedSummary(best.Entry, filter)), Container: best.Container,
		Lines: logpattern.Excerpt(patterns, main), StackFrames: logpattern.StackFrames(patterns), Messages: map[string][]string{},
	}
	for i, p := range slices.Backward(patterns[:min(len(patterns), maxMessages)]) {
		if suspicious := i == 0 || p.IsError() && !p.Usual; suspicious && p.Near {
			q.Messages[p.Container] = append(q.Messages[p.Container], p.Summary())
		}
	}
	return q
}

// At returns the patterns near a moment, the most telling first: of its container, or else of all. They are
// available for notifications too, so the caller must not quote them.
func At(v view.View, p *corev1.Pod, m logpattern.Moment, exited bool) []logpattern.Pattern {
	type request struct {
		pod     api.Key
		failure Failure
	}
	f := Failure{Moment: m, exited: exited}
	return view.Once(v, request{api.KeyOf(p), f}, func() []logpattern.Pattern {
		var entries []logpattern.Entry
		for _, r := range runsAt(v.Optional().Unquoted(), p, cmp.Or(m.Container, p.Spec.Containers[0].Name), f) {
			if m.Container == "" || r.query.Container == m.Container {
				logged, _ := r.around(m)
				entries = append(entries, logged...)
			}
		}
		return slices.DeleteFunc(logpattern.Rank(entries, logpattern.Baseline{}, m), func(p logpattern.Pattern) bool { return !p.Near })
	})
}

// runsAt returns the run of main, and those of the other containers at the time of a failure.
func runsAt(v view.View, p *corev1.Pod, main string, f Failure) []run {
	runs := []run{runOf(v, p, main)}
	for _, c := range slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses) {
		r := runOf(v, p, c.Name)
		exit := cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
		restarted := c.State.Running != nil && exit != nil
		r.query.Previous = restarted && c.State.Running.StartedAt.After(f.To)
		switch {
		case c.Name == main:
			runs[0].query.Previous = r.query.Previous || restarted && f.exited
		case len(runs) < maxContainers && (c.State.Running != nil || exit != nil):
			runs = append(runs, r)
		}
	}
	return runs
}

// Patterns returns the patterns at the end of a container's log, and of its previous run if that ended recently.
// The most telling comes first.
func Patterns(v view.View, p *corev1.Pod, container string) []logpattern.Pattern {
	r := runOf(v, p, container)
	entries, _ := r.tail(tailLines)
	for _, c := range slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses) {
		if exit := c.LastTerminationState.Terminated; c.Name == container && c.State.Running != nil && exit != nil && v.IsRecent(exit.FinishedAt.Time) {
			r.query.Previous = true
			previous, _ := r.tail(tailLines)
			entries = append(previous, entries...)
		}
	}
	patterns := rankAll(v, p, entries)
	for i := range patterns {
		patterns[i].Lines = patterns[i].Quote()
	}
	return patterns
}

// rankAll ranks one container's entries without regard to their times.
func rankAll(v view.View, p *corev1.Pod, entries []logpattern.Entry) []logpattern.Pattern {
	if len(entries) == 0 {
		return nil
	}
	var baseline logpattern.Baseline
	addLastGoodRevision(v.Optional(), &baseline, p, entries[0].Container)
	return logpattern.Rank(entries, baseline, logpattern.Moment{To: entries[len(entries)-1].Time})
}

// CurrentErrors quotes the errors at the end of a container's log, and returns the time of the first. Those of a
// running container count if they are repeated, or if nothing has followed them.
func CurrentErrors(v view.View, p *corev1.Pod, container string) (q Quotation, since time.Time) {
	const (
		searchedLines = 200
		repeatWindow  = 3 * time.Minute
		maxErrors     = 5
	)
	entries, _ := runOf(v, p, container).tail(searchedLines)
	completed := p.Status.Phase == corev1.PodSucceeded
	errors := logpattern.Errors(slices.DeleteFunc(slices.Clone(entries), func(e logpattern.Entry) bool { return !completed && !v.IsRecent(e.Time) }))
	n := len(errors)
	if n == 0 {
		return q, since
	}
	endsWithError := slices.Equal(errors[n-1].Lines, entries[len(entries)-1].Lines)
	repeated := n > 1 && v.Now.Sub(errors[n-2].Time) < repeatWindow
	if !completed && !endsWithError && !repeated {
		return q, since
	}
	patterns := rankAll(v, p, errors)
	return quotation(patterns[:min(len(patterns), maxErrors)], container, masking.For(v, api.KeyOf(p))), errors[0].Time
}
