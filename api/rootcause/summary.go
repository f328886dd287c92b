package rootcause

import (
	"regexp"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
)

// The lengths of summaries in bytes. Users' text, such as a command, can have any length.
const (
	maxText     = 500
	maxHeadline = 160 - len("cause: ")
	minSymptom  = 30 // a shorter rest of the sentence behind an error is not worth reading
)

// Text describes the root cause of r, starting with the error that the app logged, if there is one. It omits the
// middle of a long text, and the subject if that is r.
func Text(r *messages.Reason) string {
	root := Of(r)
	text := textWithout(root, phrase.IsError)
	if root != r {
		text = root.Subject + " " + text
	}
	// A part such as a container needs its object's name, because that can be a dependency of r.
	if object := Object(r); object != r && object != root {
		text = object.Subject + ": " + text
	}
	if logged := loggedError(root); logged != "" {
		text = fit(logged, maxText/2) + " (" + text + ")"
	}
	return safetext.Line(text, maxText)
}

// Headline is a shorter [Text] that always has a subject. It omits what changes while the problem lasts.
func Headline(r *messages.Reason) string {
	symptom, logged := symptomOf(r), fit(loggedError(Of(r)), maxHeadline)
	if logged == "" {
		return fit(symptom, maxHeadline)
	}
	if left := maxHeadline - len(logged) - len(" ()"); left >= minSymptom {
		return logged + " (" + fit(symptom, left) + ")"
	}
	return logged
}

// Whole is [Headline] without its limit of one line.
func Whole(r *messages.Reason) string {
	text := symptomOf(r)
	if logged := loggedError(Of(r)); logged != "" {
		text = logged + " (" + text + ")"
	}
	return safetext.Sentence(text, safetext.MaxMessage)
}

// symptomOf describes the root cause of r without the logged error and the incidental details.
func symptomOf(r *messages.Reason) string {
	root := Of(r)
	isOmitted := func(p *messages.TextPart) bool { return phrase.IsError(p) || phrase.IsIncidental(p) }
	symptom := root.Subject + " " + textWithout(root, isOmitted)
	if object := Object(r); object != r && object != root && object != firstPod(r) {
		return object.Subject + ": " + symptom
	}
	return symptom
}

// Incomplete describes the gaps of a reason or a list. It returns "" if there are none.
func Incomplete(gaps []string) string {
	if len(gaps) == 0 {
		return ""
	}
	return strings.Join(gaps, " and ") + " could not be read in time, so causes or details may be missing"
}

// firstPod returns the pod that stands for the replicas behind r, or nil. Any later pod in the chain is a dependency.
func firstPod(r *messages.Reason) *messages.Reason {
	for _, link := range Chain(r) {
		if link.Resource == "pods" {
			return link
		}
	}
	return nil
}

func textWithout(r *messages.Reason, isOmitted func(*messages.TextPart) bool) string {
	if !slices.ContainsFunc(r.Parts, isOmitted) {
		return r.Text // an older agent sends no parts
	}
	return phrase.FromParts(slices.DeleteFunc(slices.Clone(r.Parts), isOmitted)...).String()
}

// logHeaderField matches what loggers put before a message: a field in brackets, a time, or the numbers of nginx's
// process and connection.
var logHeaderField = regexp.MustCompile(`^(\[[^\]]*\]:?|(time|ts|t)=("[^"]*"|\S+)|\d\d:\d\d:[\d.,]+|\d{10}:|\d+#\d+:|\*\d+) +`)

// loggedError returns the log line that explains r, or "". It omits the header fields with numbers, which differ each
// time that the error recurs.
func loggedError(r *messages.Reason) string {
	i := slices.IndexFunc(r.Parts, phrase.IsError)
	if i < 0 {
		return ""
	}
	header, message := "", phrase.LogLine(r.Parts[i])
	for {
		field := logHeaderField.FindString(message)
		if field == "" {
			return header + message
		}
		if !strings.ContainsAny(field, "0123456789") {
			header += field
		}
		message = message[len(field):]
	}
}
