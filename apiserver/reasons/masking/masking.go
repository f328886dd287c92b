// Package masking finds the credentials that an app receives, and masks them in what "troupe why" and the dashboard
// show about it. That makes a text safer to pass on. It hides nothing from the user, who can read the sources.
package masking

import (
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/redact"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
)

const (
	// maxNearby is the number of objects of one resource beyond which a namespace is taken to hold unrelated apps.
	maxNearby = 50
	// maxText bounds the work for one text, in bytes. No output shows as much.
	maxText = 64 << 10
)

// nearbyResources have the credentials that an app can learn from its neighbours, as a database does from its
// clients. Services only contribute their names.
var nearbyResources = slices.Concat([]string{"pods", "services"}, graph.Workloads)

// byFormat is nil, so it remembers nothing and is safe for concurrent use.
var byFormat *redact.Masker

// Filter masks the texts about one object. It is safe for concurrent use. The zero Filter goes only by names and formats.
type Filter struct{ copies *redact.Replacer }

// For returns the Filter for an object, which may have been deleted. Notifications use no Secrets, because the
// permissions of their readers are unknown.
func For(v view.View, about api.Key) Filter {
	if about.Namespace == "" || v.Purpose == view.Background {
		return Filter{}
	}
	v = v.AsUser().Optional()
	type scope api.Key
	within, keys := scope{Namespace: about.Namespace}, nearby(v, about.Namespace)
	hasPodSpec := about.Resource == "pods" || slices.Contains(graph.Workloads, about.Resource)
	if hasPodSpec && !slices.Contains(keys, about) && v.Exists(about) { // in a large namespace, each has its own Filter
		within, keys = scope(about), []api.Key{about}
	}
	return view.Once(v, within, func() Filter {
		copies, _ := Copies(v, &redact.Masker{Unnumbered: true}, keys)
		return Filter{copies}
	})
}

// nearby returns the objects of a namespace that share one Filter.
func nearby(v view.View, namespace string) []api.Key {
	type nearbyIn string
	return view.Once(v, nearbyIn(namespace), func() (keys []api.Key) {
		for _, resource := range nearbyResources {
			if records := v.List(resource, namespace); len(records) <= maxNearby {
				for _, record := range records {
					keys = append(keys, record.Key)
				}
			}
		}
		return keys
	})
}

// Text masks a message or a line of a log. Call it before shortening the text.
func (f Filter) Text(text string) string { return byFormat.Prose(f.withoutCopies(text)) }

func (f Filter) withoutCopies(text string) string {
	text = safetext.Truncate(text, maxText)
	if f.copies == nil {
		return text
	}
	return f.copies.Replace(text)
}

// keyLine matches a line inside a PEM block.
var keyLine = regexp.MustCompile(`^\s*[A-Za-z\d+/=]+$`)

// Lines returns a masked line for each line of a log.
func (f Filter) Lines(lines []string) (masked []string) {
	inPrivateKey := false
	for _, line := range lines {
		if inPrivateKey && keyLine.MatchString(line) {
			masked = append(masked, redact.Masked)
			continue
		}
		inPrivateKey = strings.Contains(line, "-----BEGIN ") && strings.HasSuffix(line, "PRIVATE KEY-----")
		masked = append(masked, f.Text(line))
	}
	return masked
}

// Reason masks r with its causes and notes, before [view.View.Authorize] renders and shortens their texts. If r names
// no resource, about is the object that r belongs to.
func Reason(v view.View, r *messages.Reason, about api.Key) {
	if r.Resource != "" {
		about = why.KeyOf(r)
	}
	isHealthyObject := r.Resource != "" && r.State == messages.ReasonState_REASON_STATE_DONE
	if !isHealthyObject { // spares reading Secrets for most rows of a list
		For(v, about).reason(r)
	}
	for _, c := range slices.Concat(r.Causes, r.Notes) {
		Reason(v, c, about)
	}
}

func (f Filter) reason(r *messages.Reason) {
	if r.Resource == "" { // a label, which can have a host or a path
		r.Name, r.Subject = f.Text(r.Name), f.Text(r.Subject)
	}
	r.Output = f.Lines(r.Output)
	r.Parts = slices.Clone(r.Parts) // reasons can share them
	for i, part := range r.Parts {
		if isObjectName := part.Text == part.Name; isObjectName {
			continue
		}
		r.Parts[i] = proto.CloneOf(part)
		r.Parts[i].Text = f.Text(part.Text)
	}
}
