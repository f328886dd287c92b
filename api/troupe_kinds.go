package api

import (
	"encoding/json"
	"strings"

	"github.com/troupe-sh/troupe/api/troupev1"
)

// troupeKinds returns the built-in kinds of the API group troupe.sh, which are stored as JSON.
func troupeKinds() (all []*Kind) {
	for _, k := range troupev1.Kinds {
		all = append(all, &Kind{
			GroupVersionKind: troupev1.GroupVersion.WithKind(k.Name), Resource: k.Resource, Singular: strings.ToLower(k.Name), Namespaced: k.Namespaced,
			New: func() Object { return k.New() }, JSON: true,
		})
	}
	return all
}

// encodeJSON includes apiVersion and kind, which an agent needs to decode a kind that it lacks.
func encodeJSON(k *Kind, o Object) ([]byte, error) {
	o = Shallow(o)
	o.SetResourceVersion("")
	o.GetObjectKind().SetGroupVersionKind(k.GroupVersionKind)
	return json.Marshal(o)
}
