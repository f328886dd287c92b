package sleep

import (
	"maps"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// Annotate returns the change that gives an annotation of o a value, or none if it has that value.
// An empty value removes the annotation.
func Annotate(o api.Object, name, value string) []command.Change {
	current, present := o.GetAnnotations()[name]
	wantPresent := value != ""
	if current == value && present == wantPresent {
		return nil
	}
	annotations := map[string]string{}
	maps.Copy(annotations, o.GetAnnotations())
	annotations[name] = value
	if value == "" {
		delete(annotations, name)
	}
	updated := api.Shallow(o)
	updated.SetAnnotations(annotations)
	return []command.Change{command.Replace(o, updated)}
}
