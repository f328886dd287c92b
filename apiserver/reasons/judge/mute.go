package judge

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/annotations"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// This file applies [annotations.Mute]. It does so after [origins] has told causes from consequences, so that
// muting a crash does not turn the failed requests of an Ingress into a problem of their own.

// mutedOrigin is a root cause that sends no notification.
type mutedOrigin struct {
	object api.Key
	holder api.Key // has the annotation
}

// splitMuted returns the [origins] of r, which explains affected.
func splitMuted(v view.View, r *messages.Reason, affected api.Key) (unmuted []origin, muted []mutedOrigin) {
	for _, o := range origins(v, r, affected) {
		code := rootcause.Of(o.reason).Code
		holder, isMuted := annotations.MutedBy(v.Object, o.object, code)
		sameNamespace := affected.Namespace != "" && affected.Namespace == o.object.Namespace
		canMute := sameNamespace || affected == o.object
		if !isMuted || !canMute {
			unmuted = append(unmuted, o)
			continue
		}
		muted = append(muted, mutedOrigin{o.object, holder})
		if other := worstUnmuted(v, o.reason, o.object); other != nil {
			unmuted = append(unmuted, origin{o.object, other, other.Severity})
		}
	}
	return unmuted, muted
}

// worstUnmuted returns a chain from r to the worst root cause within owner that is not muted, or nil.
func worstUnmuted(v view.View, r *messages.Reason, owner api.Key) (worst *messages.Reason) {
	key := why.KeyOf(r)
	isOtherOrigin := r.Resource != "" && v.Exists(key) && graph.TopOwner(v, key) != owner
	if !rule.IsProblem(r) || isOtherOrigin {
		return nil
	}
	// The backups of a PVC fail independently of what a node measures, although that is listed as their cause.
	isRootCause := rootcause.Of(r) == r || slices.Contains(protectionCodes, r.Code)
	if _, muted := annotations.MutedBy(v.Object, owner, r.Code); isRootCause && !muted {
		alone := proto.CloneOf(r)
		alone.Causes = nil
		return alone
	}
	for _, c := range r.Causes {
		if chain := worstUnmuted(v, c, owner); chain.GetSeverity() > worst.GetSeverity() {
			worst = why.Object(key)
			worst.Severity = chain.Severity
			worst.Causes = []*messages.Reason{chain}
		}
	}
	return worst
}

// HasOnlyMutedProblems reports whether each problem in r is muted, and is the own problem of the object of r.
func HasOnlyMutedProblems(v view.View, r *messages.Reason) bool {
	key := why.KeyOf(r)
	unmuted, muted := splitMuted(v, r, key)
	return len(unmuted) == 0 && !slices.ContainsFunc(muted, func(m mutedOrigin) bool { return m.object != key })
}

// MuteNote returns the note for an explanation with a muted root cause, and otherwise nil. The note has the code
// [catalog.Muted] unless r has another problem that is still sent.
func MuteNote(v view.View, r *messages.Reason) *messages.Reason {
	if !rule.IsProblem(r) {
		return nil
	}
	v = v.Public() // notifications do not depend on the user
	unmuted, muted := splitMuted(v, r, graph.TopOwner(v, why.KeyOf(r)))
	if len(muted) == 0 {
		return nil
	}
	key := muted[0].holder
	holder := phrase.About(key, why.Kind(key.Resource)+" "+key.Name, "a "+why.Kind(key.Resource))
	note := why.Of("notifications", why.Done("are muted by the annotation %s on %s", annotations.Mute, holder))
	if len(unmuted) == 0 {
		note.Code = catalog.Muted
	} else {
		why.Append(note, ", but not for all causes")
	}
	Prune(note)
	return note
}
