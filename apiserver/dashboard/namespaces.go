package dashboard

import "slices"

// namespaceSelector is the form that limits the overview and the lists to one namespace.
type namespaceSelector struct {
	Page     string // that the form opens
	Selected string // empty: all
	Names    []string
}

// namespaceSelector offers the namespaces that the user can read, or knows from their pods.
func (p *Page) namespaceSelector(section string) namespaceSelector {
	s := namespaceSelector{Page: "./", Selected: p.namespace}
	v := p.Hub.viewer
	// The form stays on a section that can be limited to a namespace, and otherwise opens the overview.
	kind := p.Hub.KindFor(section)
	namespacedKind := kind != nil && kind.Namespaced
	if namespacedKind || slices.Contains([]string{"changes", backupsPage, certificatesPage}, section) {
		s.Page += section
	}
	seesPodsIn := func(namespace string) bool {
		return v.CanList(podResource, namespace) && len(p.Hub.List(podResource, namespace)) > 0
	}
	for _, r := range p.Hub.state.List("namespaces", "") {
		if name := r.Key.Name; v.CanRead(r.Key) || seesPodsIn(name) {
			s.Names = append(s.Names, name)
		}
	}
	if s.Selected != "" && !slices.Contains(s.Names, s.Selected) {
		s.Names = append(s.Names, s.Selected)
	}
	return s
}
