package reasons

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/querygroup"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

const maxConcurrentExplains = 8

// explain returns the complete reason of an object, as the user is allowed to see it.
func (q *inquiry) explain(key api.Key) *messages.Reason {
	r := q.diagnose(key)
	if q.withHints {
		q.newDiagnosis().examine(r, rule.Hint)
	}
	if note := judge.MuteNote(q.view, r); note != nil {
		r.Notes = append(r.Notes, note)
	}
	q.present(r, key)
	if v := q.view.Recording(); v.Purpose == view.Single {
		v.Reason = r
		for _, note := range rule.Run(q.rules, rule.Context, v, v.Object(key)) {
			judge.Prune(note.Reason)
			q.present(note.Reason, key)
			r.Notes = append(r.Notes, note.Reason)
		}
	}
	if rule.IsProblem(r) {
		r.NextStep = judge.NextStep(r)
	}
	qualifyDependencies(r, "")
	if !q.withDetails {
		stripDetails(r)
	}
	return r
}

// present masks the credentials in r, and reduces r to what the user can read.
func (q *inquiry) present(r *messages.Reason, about api.Key) {
	masking.Reason(q.view, r, about)
	q.view.Authorize(r, about)
}

// qualifyDependencies adds the namespace to the subjects outside home, which is that of the first pod in their chain.
func qualifyDependencies(r *messages.Reason, home string) {
	if home == "" && r.Resource == "pods" {
		home = r.Namespace
	}
	if home != "" && r.Namespace != "" && r.Namespace != home {
		r.Subject += " in the namespace " + r.Namespace
	}
	for _, c := range r.Causes {
		qualifyDependencies(c, home)
	}
}

// explainAll calls [inquiry.explain] for each key, a few concurrently.
func (q *inquiry) explainAll(keys []api.Key) []*messages.Reason {
	all := make([]*messages.Reason, len(keys))
	var group querygroup.Group
	group.SetLimit(maxConcurrentExplains)
	for i, key := range keys {
		group.Go(func() { all[i] = q.explain(key) })
	}
	group.Wait()
	return all
}

// diagnose returns the judged reason of an object, which is not yet authorized.
func (q *inquiry) diagnose(key api.Key) *messages.Reason {
	d := q.newDiagnosis()
	d.view.Root = key
	r := why.Of(problem.Cluster.Name, why.Done("has no known problem"))
	if key != problem.Cluster {
		r = q.askActors(why.Object(key))
	}
	d.visit(r)
	d.examine(r, rule.Root)
	return r
}

// diagnosis builds one tree of reasons, and applies the findings of the stages from Find to Hint; see doc.go.
type diagnosis struct {
	inquiry   *inquiry
	view      view.View
	seen      map[api.Key]bool
	explained map[api.Key]*messages.Reason // those of seen that are finished
	path      []api.Key                    // from the root to the object under examination
}

func (q *inquiry) newDiagnosis() *diagnosis {
	return &diagnosis{inquiry: q, view: q.view, seen: map[api.Key]bool{}, explained: map[api.Key]*messages.Reason{}}
}

// visit examines the objects in r, which the actors have reported, from the leaves up.
func (d *diagnosis) visit(r *messages.Reason) {
	key := why.KeyOf(r)
	isRepeated := slices.Contains(d.path, key)
	d.seen[key] = true
	d.path = append(d.path, key)
	for _, c := range r.Causes {
		d.visit(c)
	}
	if !isRepeated && d.view.Public().Exists(key) {
		d.examine(r, rule.Find, rule.Explain)
	}
	judge.RollUp(r)
	d.explained[key] = r
	d.path = d.path[:len(d.path)-1]
}

// examine runs the rules of each stage for the object of r, and has their findings judged. It returns the concern
// that the findings give beyond r.
func (d *diagnosis) examine(r *messages.Reason, stages ...rule.Stage) (c concern) {
	v, key := d.view.Recording(), why.KeyOf(r)
	o := v.Public().Object(key)
	if o == nil && key != problem.Cluster {
		return noConcern
	}
	v.Reason = r
	if !v.Screening {
		v.Answer = &messages.Reason{State: r.State, Code: r.Code, Severity: r.Severity, Text: r.Text, Parts: r.Parts, Details: r.Details}
	}
	for _, stage := range stages {
		var added []rule.Finding
		if stage == rule.Find {
			added = d.addCauses(r, rule.Causes(rule.Measured, observedCauses(v, o, r)...))
		}
		found := rule.Run(d.inquiry.rules, stage, v, o)
		if r.State == rule.Done && len(found)+len(r.Causes) == 0 { // most objects of a list
			continue
		}
		added = append(added, d.addCauses(r, found)...)
		for _, f := range found {
			switch f.Kind {
			case rule.IsNote:
				r.Notes = append(r.Notes, f.Reason)
			case rule.IsSuperseded:
				r.Causes = slices.DeleteFunc(r.Causes, func(c *messages.Reason) bool { return c == f.Target })
			case rule.IsCandidate:
				c = max(c, possibleProblem)
			case rule.IsLastCandidate:
				c = max(c, possibleHint)
			default:
				amend(f)
			}
		}
		judge.Weigh(v, o, r, func(p *corev1.Pod) bool { return d.inquiry.screen(v.Record(api.KeyOf(p))) == knownError })
		summarize(r, added)
		judge.RollUp(r)
	}
	return c
}

// observedCauses returns the failures that nodes measure of o, whose explanation is r. For a terminating pod, only
// an overdue call matters, because it can block the deletion.
func observedCauses(v view.View, o api.Object, r *messages.Reason) []*messages.Reason {
	key := why.KeyOf(r)
	switch {
	case rule.IsActive(o, r):
		return v.Observed(key)
	case key.Resource == "pods" && r.State != rule.Unknown:
		return slices.DeleteFunc(v.Observed(key), func(c *messages.Reason) bool { return c.Code != catalog.CallOverdue })
	}
	return nil
}

// addCauses adds the causes and the referenced objects of found to r, and returns a finding for each.
func (d *diagnosis) addCauses(r *messages.Reason, found []rule.Finding) (added []rule.Finding) {
	leading := 0
	for _, f := range found {
		var causes []*messages.Reason
		switch f.Kind {
		case rule.IsCause:
			causes = append(causes, judge.RollUp(d.resolve(f.Reason)))
		case rule.IsReference:
			causes = d.follow(r, f)
		}
		if f.First {
			r.Causes = slices.Insert(r.Causes, leading, causes...)
			leading += len(causes)
		} else {
			r.Causes = append(r.Causes, causes...)
		}
		added = append(added, rule.Causes(f.Summary, causes...)...)
	}
	slices.SortStableFunc(r.Causes, judge.WorstFirst)
	return added
}

// follow explains the objects that a finding about r refers to, and returns the worst few that it selects.
func (d *diagnosis) follow(r *messages.Reason, f rule.Finding) (causes []*messages.Reason) {
	keys := f.Objects
	if f.Selection == rule.Suspects {
		keys = d.inquiry.mostSuspect(slices.DeleteFunc(keys, func(key api.Key) bool { return d.seen[key] }))
	}
	for _, key := range keys {
		isCause := slices.ContainsFunc(slices.Concat(r.Causes, causes), func(c *messages.Reason) bool { return why.KeyOf(c) == key })
		hasEnough := len(causes) == reconcile.Named && rule.IsProblem(causes[len(causes)-1])
		if isCause || hasEnough || !d.canFollow(key) {
			continue
		}
		c := d.inquiry.askActors(why.Object(key))
		d.visit(c)
		preferRequestsOf(r, c)
		if f.Selection == rule.Background && r.Severity < rule.Error {
			judge.Recovering(c)
		}
		needsProblem := f.Selection == rule.Problems || f.Selection == rule.Background
		isRelevant := f.Relevant == nil || f.Relevant(c)
		if c.State != rule.Done && isRelevant && (rule.IsProblem(c) || !needsProblem) {
			causes = append(causes, c)
			slices.SortStableFunc(causes, judge.WorstFirst)
			causes = causes[:min(len(causes), reconcile.Named)]
		}
	}
	return causes
}

// preferRequestsOf puts a route's own failed requests ahead of those that its pod got from other routes.
func preferRequestsOf(route, pod *messages.Reason) {
	hasRequests := func(c *messages.Reason) bool { return c.GetDetails().GetRequests() != nil }
	own := slices.IndexFunc(pod.Causes, func(c *messages.Reason) bool {
		return hasRequests(c) && slices.ContainsFunc(route.Causes, func(other *messages.Reason) bool { return other.Name == c.Name })
	})
	if own >= 0 {
		first := slices.IndexFunc(pod.Causes, hasRequests)
		pod.Causes[first], pod.Causes[own] = pod.Causes[own], pod.Causes[first]
	}
}

// canFollow allows each object once. A node can recur, so that all that it breaks is grouped under it.
func (d *diagnosis) canFollow(key api.Key) bool {
	isNew := !d.seen[key] || key.Resource == "nodes" && !slices.Contains(d.path, key)
	return isNew && !d.view.Screening && len(d.seen) < maxQueries && d.view.Exists(key) && d.inquiry.ctx.Err() == nil
}

// resolve explains the references among the causes of r.
func (d *diagnosis) resolve(r *messages.Reason) *messages.Reason {
	for i, c := range r.Causes {
		if !why.Open(c) {
			d.resolve(c)
		} else if c.Actor != "" && !d.view.Screening || d.canFollow(why.KeyOf(c)) {
			r.Causes[i] = d.inquiry.askActors(c)
			d.visit(r.Causes[i])
		} else if known := d.explained[why.KeyOf(c)]; known != nil && d.view.Purpose == view.Background {
			r.Causes[i] = mainChain(known) // so that all clients of a failing server are grouped under it
		}
	}
	return r
}

// mainChain returns a copy of r with only the first cause at each level.
func mainChain(r *messages.Reason) *messages.Reason {
	r = proto.CloneOf(r)
	for link := r; len(link.Causes) > 0; link = link.Causes[0] {
		link.Causes = link.Causes[:1]
	}
	return r
}

// amend applies a finding that changes its target.
func amend(f rule.Finding) {
	r, change := f.Target, f.Reason
	switch f.Kind {
	case rule.IsContinuation:
		r.Parts = slices.Clone(r.Parts)
		why.Append(r, "%s", why.TextOf(change))
	case rule.IsDetail:
		at := slices.IndexFunc(r.Parts, phrase.IsLogLine)
		if at < 0 {
			at = len(r.Parts)
		}
		why.SetText(r, phrase.FromParts(slices.Concat(r.Parts[:at], change.Parts, r.Parts[at:])...))
	case rule.IsQuotation:
		if len(change.Parts) > 0 {
			why.SetText(r, phrase.FromParts(append(slices.DeleteFunc(slices.Clone(r.Parts), phrase.IsLogLine), change.Parts...)...))
		}
		r.Output = change.Output
		r.StackFrames = change.StackFrames
	case rule.IsReplacement:
		proto.Reset(r)
		proto.Merge(r, change)
	case rule.IsRestatement:
		if len(change.Parts) > 0 {
			r.Parts = nil
		}
		proto.Merge(r, change)
		r.Since = cmp.Or(change.Since, r.Since)
	}
}

// summarize continues r with the summary of its worst new cause, if r says that all is well.
func summarize(r *messages.Reason, added []rule.Finding) {
	added = slices.DeleteFunc(added, func(f rule.Finding) bool { return !slices.Contains(r.Causes, f.Reason) })
	if r.State != rule.Done || len(added) == 0 {
		return
	}
	worst := slices.MinFunc(added, func(a, b rule.Finding) int { return judge.WorstFirst(a.Reason, b.Reason) })
	code, text := worst.Summary(worst.Reason)
	r.State = rule.Waiting
	r.Code = code
	r.Since = worst.Reason.Since
	why.Append(r, ", but %s", text)
}
