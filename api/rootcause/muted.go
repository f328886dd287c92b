package rootcause

import (
	"slices"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/messages"
)

// IsMuted reports whether r, the root of an explanation, is a problem that sends no notification because of an annotation.
func IsMuted(r *messages.Reason) bool {
	return slices.ContainsFunc(r.GetNotes(), func(note *messages.Reason) bool { return note.Code == catalog.Muted })
}
