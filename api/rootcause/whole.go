package rootcause

import (
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
)

// Whole is [Headline] without its limit of one line.
func Whole(r *messages.Reason) string {
	root := Of(r)
	isOmitted := func(p *messages.TextPart) bool { return phrase.IsError(p) || phrase.IsIncidental(p) }
	text := root.Subject + " " + textWithout(root, isOmitted)
	if object := Object(r); object != r && object != root && object != firstPod(r) {
		text = object.Subject + ": " + text
	}
	if logged := loggedError(root); logged != "" {
		text = logged + " (" + text + ")"
	}
	return safetext.Sentence(text, safetext.MaxMessage)
}
