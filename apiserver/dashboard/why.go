package dashboard

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/messages"
)

// This file converts the diagnoses of "troupe why", each a tree of reasons and their causes, to the states that
// pages show.

const (
	whyTimeout    = 10 * time.Second // longer than the limit of "why" itself, which reports what it missed
	maxTriaged    = 200              // objects that are explained only to sort or filter a list
	maxCauseDepth = 12
)

var verdicts = map[messages.Severity]state{
	messages.Severity_SEVERITY_OK:      {Level: levelGood, Word: "OK"},
	messages.Severity_SEVERITY_INFO:    {Level: levelBusy, Word: "Waiting"},
	messages.Severity_SEVERITY_WARNING: {Level: levelPoor, Word: "Warning"},
	messages.Severity_SEVERITY_ERROR:   {Level: levelBad, Word: "Stuck"},
}

// unknownWord replaces Warning if a component did not respond.
const unknownWord = "Unknown"

// verdictOf returns the state for the severity of r.
func verdictOf(r *messages.Reason) state {
	s := verdicts[r.Severity]
	if s.Level == levelPoor && rootcause.Of(r).State == messages.ReasonState_REASON_STATE_SILENT {
		s.Word = unknownWord
	}
	if r.Since != nil {
		s.Since = r.Since.AsTime()
	}
	return s
}

// stateOf returns the state of o, which can be nil. Only r decides whether o has a problem. The
// stored status supplies a more specific word, such as Sleeping or CrashLoopBackOff.
func stateOf(o api.Object, r *messages.Reason) state {
	var phase state
	if o != nil {
		phase = phaseOf(o)
	}
	s := verdictOf(r)
	if s.Level == levelGood {
		if phase.Level == levelBusy { // such as a PVC that is Pending until its first pod exists
			phase.Why = r.Text
		}
		return phase
	}
	s.Why = rootcause.Whole(r)
	wordFitsLevel := phase.Word != running || s.Level == levelBusy
	if phase.Level == levelBusy && s.Word != unknownWord && wordFitsLevel {
		s.Word = phase.Word
	}
	if s.Level == levelBusy && phase.Level == levelGood && waitsForNothing(o, r) {
		s.Word = phase.Word
	}
	return s
}

// waitsForNothing reports whether r, the informational reason of o, is only a hint.
func waitsForNothing(o api.Object, r *messages.Reason) bool {
	if graph.PodOf(o) != nil {
		return !judge.LacksReplicas(o)
	}
	return slices.Contains([]why.Code{catalog.Notice, catalog.ConnectionsFail, catalog.TargetPortMissing}, r.Code)
}

// unknownReason is the reason of an object for which "why" failed.
func unknownReason(err error) *messages.Reason {
	return why.Silent(catalog.StatusUnknown, "has an unknown status: %s", status.Convert(err).Message())
}

// why returns what "troupe why OBJECT" reports.
func (p *Page) why(ctx context.Context, k api.Key) *messages.Reason {
	ctx, cancel := context.WithTimeout(ctx, whyTimeout)
	defer cancel()
	r, err := messages.NewWhyClient(p.Calls).GetReason(ctx, &messages.GetReason{Resource: k.Resource, Namespace: k.Namespace, Name: k.Name})
	if err != nil {
		r = unknownReason(err)
		r.Subject = why.Kind(k.Resource) + " " + k.Name
	}
	return r
}

// explain returns the reason of each key. Its cost grows with their number, so pass only the rows of one page.
func (p *Page) explain(ctx context.Context, keys []api.Key) map[api.Key]*messages.Reason {
	if len(keys) == 0 {
		return nil
	}
	explained, err := p.Explain(ctx, keys)
	byKey := make(map[api.Key]*messages.Reason, len(keys))
	for i, key := range keys {
		if err != nil {
			byKey[key] = unknownReason(err)
		} else {
			byKey[key] = explained[i]
		}
	}
	return byKey
}

// statesOf returns the states of objects, in the same order. It calls [Page.explain].
func statesOf[T api.Object](ctx context.Context, p *Page, objects []T) []state {
	explained := p.explain(ctx, graph.Keys(objects))
	states := make([]state, len(objects))
	for i, o := range objects {
		states[i] = stateOf(o, explained[api.KeyOf(o)])
	}
	return states
}

// triage returns provisional states for sorting and filtering any number of objects. It explains
// at most [maxTriaged] whose status looks unhealthy, and ready pods that have restarted come
// last among those. If all objects fit on one page, it explains them all.
// Never render its result.
func triage[T api.Object](ctx context.Context, p *Page, objects []T) []state {
	states := make([]state, len(objects))
	var unready, others []int
	for i, o := range objects {
		states[i] = phaseOf(o)
		pod, isPod := any(o).(*corev1.Pod)
		switch {
		case states[i].Level == levelBusy:
			unready = append(unready, i)
		case isPod && restarts(pod) > 0, len(objects) <= pageSize:
			others = append(others, i)
		}
	}
	positions := slices.Concat(unready, others)
	suspects := make([]T, min(len(positions), maxTriaged))
	for i := range suspects {
		suspects[i] = objects[positions[i]]
	}
	for i, s := range statesOf(ctx, p, suspects) {
		states[positions[i]] = s
	}
	return states
}

// verdictWord returns the word of "why" for a level, such as Stuck, or "" if it has none.
func verdictWord(l level) string {
	for _, v := range verdicts {
		if v.Level == l {
			return v.Word
		}
	}
	return ""
}

// filtersByVerdict reports whether a filter can match on what only [triage] knows.
func filtersByVerdict(words []string) bool {
	return slices.ContainsFunc(words, func(w string) bool {
		return strings.EqualFold(w, unknownWord) || slices.ContainsFunc(levels, func(l level) bool { return w == string(l) || strings.EqualFold(w, verdictWord(l)) })
	})
}

// reason is one line of the output of "troupe why", with the lines below it.
type reason struct {
	State     state
	Subject   cell
	Text      string
	Times     string   // since when, and the next retry
	Output    []string // a container's last log lines
	Traceback []string // Output with its stack frames; nil if it has none
	Causes    []reason
	Notes     []string
	NextStep  string

	// Inherited means that a cause accounts for State. The line then has no mark, which could contradict its text:
	// a Deployment can be complete while its app fails.
	Inherited bool
}

func notesOf(r *messages.Reason) (notes []string) {
	for _, n := range r.Notes {
		notes = append(notes, strings.TrimSpace(n.Subject+" "+n.Text))
	}
	if len(r.Gaps) > 0 {
		notes = append(notes, rootcause.Incomplete(r.Gaps))
	}
	return notes
}

// reasonOf converts r and at most depth levels of its causes for rendering.
func (p *Page) reasonOf(r *messages.Reason, depth int) reason {
	out := reason{State: verdictOf(r), Subject: cell{Text: r.Subject}, Notes: notesOf(r), NextStep: r.NextStep}
	if key := why.KeyOf(r); p.getObject(key) != nil {
		out.Subject.Link = linkTo(key)
	}
	var folded int
	out.Text, out.Output, folded = rootcause.FoldOutput(r)
	if folded > 0 {
		out.Traceback = r.Output
	}
	out.Inherited = slices.ContainsFunc(r.Causes, func(c *messages.Reason) bool { return c.Severity >= r.Severity })
	var times []string
	if r.Since != nil {
		times = append(times, "for "+age(r.Since.AsTime()))
	}
	if in := time.Until(r.NextTry.AsTime()); in > 0 {
		times = append(times, "next try in "+in.Round(time.Second).String())
	}
	out.Times = strings.Join(times, ", ")
	for _, c := range r.Causes {
		if depth > 0 {
			out.Causes = append(out.Causes, p.reasonOf(c, depth-1))
		}
	}
	return out
}
