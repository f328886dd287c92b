package rule

import (
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

// Kind is what a finding means for an explanation.
type Kind int

// The kinds of findings. Their constructors describe them.
const (
	IsCause Kind = iota
	IsNote
	IsReference
	IsDetail
	IsQuotation
	IsContinuation
	IsRestatement
	IsReplacement
	IsSuperseded
	IsCandidate
	IsLastCandidate
)

// Selection is which of the objects of a reference become causes.
type Selection int

// The selections.
const (
	Unfinished Selection = iota // those that wait for anything
	Problems                    // those with a warning or an error
	Suspects                    // like Unfinished, among the few that give the cheap rules most concern
	Background                  // like Problems, but never more severe than the referring object
)

// Finding is one result of a rule. Its typed facts are in Reason.Details.
type Finding struct {
	Kind    Kind
	Reason  *messages.Reason
	Target  *messages.Reason // the part of [view.View.Reason] that the finding is about
	Summary Summary
	First   bool

	Objects   []api.Key
	Selection Selection

	Relevant func(*messages.Reason) bool // if set, narrows Selection
}

// Summary gives an object whose actor reported nothing wrong a code for its worst cause, and a text to follow ", but".
type Summary func(cause *messages.Reason) (why.Code, string)

// But returns a Summary that is the same for any cause.
func But(code why.Code, text string) Summary {
	return func(*messages.Reason) (why.Code, string) { return code, text }
}

// Notice summarizes hints.
var Notice = But(catalog.Notice, "it may need attention")

// Measured summarizes what nodes have measured.
func Measured(cause *messages.Reason) (why.Code, string) {
	if IsProblem(cause) {
		return catalog.NotWorking, "it does not work properly"
	}
	return Notice(cause)
}

func each(f Finding, reasons []*messages.Reason) (all []Finding) {
	for _, f.Reason = range reasons {
		if f.Reason != nil {
			all = append(all, f)
		}
	}
	return all
}

// Causes reports the reasons that are not nil as causes. Their own causes can be references from [why.Object].
func Causes(s Summary, reasons ...*messages.Reason) []Finding {
	return each(Finding{Kind: IsCause, Summary: s}, reasons)
}

// Notes reports context that is not known to be a cause.
func Notes(reasons ...*messages.Reason) []Finding { return each(Finding{Kind: IsNote}, reasons) }

func follow(selection Selection, s Summary, keys []api.Key) []Finding {
	if len(keys) == 0 {
		return nil
	}
	return []Finding{{Kind: IsReference, Summary: s, Objects: keys, Selection: selection}}
}

// Follow makes causes of the worst few objects that are [Unfinished]. It skips those that are absent,
// unreadable or already explained.
func Follow(s Summary, keys ...api.Key) []Finding { return follow(Unfinished, s, keys) }

// FollowProblems is [Follow] for [Problems].
func FollowProblems(s Summary, keys ...api.Key) []Finding { return follow(Problems, s, keys) }

// FollowSuspects is [Follow] for [Suspects].
func FollowSuspects(s Summary, keys ...api.Key) []Finding { return follow(Suspects, s, keys) }

// Attribute names the object behind a known failure, without raising that failure's severity.
func Attribute(key api.Key) []Finding { return follow(Background, Measured, []api.Key{key}) }

// OnlyIf limits references to the objects whose explanation is relevant.
func OnlyIf(relevant func(*messages.Reason) bool, references []Finding) []Finding {
	for i := range references {
		references[i].Relevant = relevant
	}
	return references
}

// First puts the causes of findings ahead of the equally severe ones, which they probably explain.
func First(findings []Finding) []Finding {
	for i := range findings {
		findings[i].First = true
	}
	return findings
}

// Detail adds text to target, before its log line but after other quotations.
func Detail(target *messages.Reason, text phrase.Text) []Finding {
	return []Finding{{Kind: IsDetail, Target: target, Reason: &messages.Reason{Parts: text.Parts()}}}
}

// Quote sets the output of target. Unless line is empty, it also replaces the log line in its text.
func Quote(target *messages.Reason, line phrase.Text, output []string) []Finding {
	return []Finding{{Kind: IsQuotation, Target: target, Reason: &messages.Reason{Parts: line.Parts(), Output: output}}}
}

// WithStackFrames marks lines in the output of a [Quote] as stack frames.
func WithStackFrames(indexes []int32, quotations []Finding) []Finding {
	for _, f := range quotations {
		f.Reason.StackFrames = indexes
	}
	return quotations
}

// Continue adds to the sentence of target, before all quotations.
func Continue(target *messages.Reason, format string, args ...any) []Finding {
	return []Finding{{Kind: IsContinuation, Target: target, Reason: why.Done(format, args...)}}
}

// Replace puts r, unless it is nil, in the place of an actor's answer. It is for the stage [Answer].
func Replace(answer, r *messages.Reason) []Finding {
	return each(Finding{Kind: IsReplacement, Target: answer}, []*messages.Reason{r})
}

// Reword gives target another text.
func Reword(target *messages.Reason, format string, args ...any) []Finding {
	text := phrase.Format(format, args...)
	return Restate(target, &messages.Reason{Text: text.String(), Parts: text.Parts()})
}

// Classify gives target a variant, which selects its next step.
func Classify(target *messages.Reason, variant catalog.Variant) []Finding {
	return Restate(target, why.As(variant, &messages.Reason{}))
}

// Restate gives target each field that r has, such as its state, code and text.
func Restate(target, r *messages.Reason) []Finding {
	return []Finding{{Kind: IsRestatement, Target: target, Reason: r}}
}

// Reclassify is [Restate] for an r whose text continues that of target.
func Reclassify(target, r *messages.Reason) []Finding {
	verdict := &messages.Reason{State: r.State, Code: r.Code, Severity: r.Severity, Details: r.Details}
	return append(Restate(target, verdict), Continue(target, "%s", why.TextOf(r))...)
}

// Supersede removes a direct cause that does not apply, or that another finding explains better.
func Supersede(cause *messages.Reason) []Finding {
	return []Finding{{Kind: IsSuperseded, Target: cause}}
}

// ExamineIf makes lists examine an object whose stored state suggests that its actor has something to report.
func ExamineIf(suggested bool) []Finding {
	if !suggested {
		return nil
	}
	return []Finding{{Kind: IsCandidate}}
}

// ExamineLast makes lists examine an object, after all others, for what is at most a hint.
func ExamineLast() []Finding { return []Finding{{Kind: IsLastCandidate}} }
