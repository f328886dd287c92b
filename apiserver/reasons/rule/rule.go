// Package rule is the language in which the checks of "troupe why" are written. The comment of package
// apiserver/reasons describes its stages and findings.
package rule

import (
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// Stage is when a rule runs. A rule sees the results of earlier stages in [view.View.Reason], but none of its own stage.
type Stage int

// The stages, in order. The last three run only for the object that was asked about.
const (
	Answer  Stage = iota // corrects the answer of the object's actor, before its causes are queried
	Find                 // finds the failures that no actor reports
	Explain              // adds evidence and further causes to those failures
	Root                 // finds what cannot be the cause of another object's failure
	Hint                 // finds signs of a mistake that a working app can have too, for a person who asks
	Context              // adds notes to the authorized explanation of a single object
)

// Rule is one check.
type Rule struct {
	Stage Stage
	// Cheap rules also run for every object of a list, which examines only those with a finding.
	Cheap bool
	// Always makes the rule run even if the object is being deleted, or its status is unknown.
	Always bool
	// Check gets a nil object for the cluster as a whole.
	Check func(view.View, api.Object) []Finding
}

// For returns a rule for the objects of type T.
func For[T api.Object](stage Stage, check func(view.View, T) []Finding) Rule {
	return Rule{Stage: stage, Check: func(v view.View, o api.Object) []Finding {
		if o, ok := o.(T); ok {
			return check(v, o)
		}
		return nil
	}}
}

// Cheap is [For] for a check that reads only stored objects and observations.
func Cheap[T api.Object](stage Stage, check func(view.View, T) []Finding) Rule {
	r := For(stage, check)
	r.Cheap = true
	return r
}

// Always sets [Rule.Always].
func Always(r Rule) Rule {
	r.Always = true
	return r
}

// ForCluster returns a rule for the cluster as a whole. Each cause is a separate problem, which its name identifies.
func ForCluster(stage Stage, check func(view.View) []Finding) Rule {
	return Rule{Stage: stage, Check: func(v view.View, o api.Object) []Finding {
		if o == nil {
			return check(v)
		}
		return nil
	}}
}

// Run returns the findings of the rules of a stage, except those of a rule that needed what the user cannot read.
// v must be from [view.View.Recording].
func Run(rules []Rule, stage Stage, v view.View, o api.Object) (all []Finding) {
	inactive := stage != Answer && stage != Context && !IsActive(o, v.Reason)
	v.TakeRefusal() // earlier reads were not those of a rule
	for _, r := range rules {
		tooCostly := v.Screening && !r.Cheap
		if r.Stage != stage || tooCostly || inactive && !r.Always {
			continue
		}
		if found := r.Check(v, o); !v.TakeRefusal() {
			all = append(all, found...)
		}
	}
	return all
}

// IsActive is false if o is being deleted, or if r, its explanation, says that its status is unknown.
func IsActive(o api.Object, r *messages.Reason) bool {
	return r.State != Unknown && (o == nil || o.GetDeletionTimestamp() == nil)
}

// Short names for the states and severities of a reason.
const (
	Done    = messages.ReasonState_REASON_STATE_DONE
	Waiting = messages.ReasonState_REASON_STATE_WAITING
	Stuck   = messages.ReasonState_REASON_STATE_STUCK
	Unknown = messages.ReasonState_REASON_STATE_SILENT

	Info    = messages.Severity_SEVERITY_INFO
	Warning = messages.Severity_SEVERITY_WARNING
	Error   = messages.Severity_SEVERITY_ERROR
)

// IsProblem reports whether r is a warning or an error.
func IsProblem(r *messages.Reason) bool { return r.GetSeverity() >= Warning }
