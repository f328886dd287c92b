package report

import (
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
)

// maskCopies masks the known credentials in all sections, and reports whether it has searched for all of them.
func (w *writer) maskCopies() (complete bool) {
	var keys []api.Key
	for _, s := range w.subjects {
		keys = append(keys, s.key)
	}
	for _, n := range w.app.Nodes {
		keys = append(keys, n.Key)
	}
	copies, complete := masking.Copies(w.view, &w.masker, keys)
	for i := range w.sections {
		w.sections[i].text = copies.Replace(w.sections[i].text)
	}
	return complete
}
