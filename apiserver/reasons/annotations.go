package reasons

import (
	"slices"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/annotations"
	"github.com/troupe-sh/troupe/messages"
)

// ignoredAnnotations returns the labels and annotations of o that have no effect. It skips an object that
// inherits them, such as a Deployment's pod, because the mistake is reported on the original.
func ignoredAnnotations(o api.Object) []annotations.Finding {
	if o == nil || o.GetDeletionTimestamp() != nil || annotations.Inherited(o) {
		return nil
	}
	return annotations.Check(o)
}

// hasAnnotationProblem reports whether o evidently asks for a feature with a label or annotation that is ignored.
func hasAnnotationProblem(o api.Object) bool {
	return slices.ContainsFunc(ignoredAnnotations(o), func(f annotations.Finding) bool { return f.Problem })
}

// addIgnoredAnnotations adds the ignored labels and annotations of o to r, its otherwise complete explanation.
// If r already has a warning or an error, they are only notes, so that none is mistaken for the cause.
func addIgnoredAnnotations(r *messages.Reason, o api.Object) {
	found, failing := ignoredAnnotations(o), needsAttention(r)
	for _, f := range found {
		if f.Problem && !failing {
			addProblem(r, "AnnotationIgnored", "a setting is ignored", why.Of(f.Subject, why.Warn(why.Waiting("AnnotationIgnored", "%s", f.Text))))
		} else {
			r.Notes = append(r.Notes, why.Of(f.Subject, why.Done("%s", f.Text)))
		}
	}
	if len(found) > 0 {
		rollUpCauses(r) // sort the causes and propagate their severity again
	}
}
