package reconcile

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/podsecurity"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// admitWithoutServer stands in for [Deps.Admit] when there is no API server. It validates new
// pods and applies their namespace's Pod Security level.
func admitWithoutServer(hub *journal.Hub, changes []command.Change) (m admitted) {
	var submitted, prepared api.Object // the pods of a batch share one object
	var err error
	for _, c := range changes {
		if !makesPod(c) {
			m.may = append(m.may, c)
			continue
		}
		if c.Object != submitted {
			submitted = c.Object
			prepared, err = api.Prepare(submitted)
			if namespace := Lookup(hub)(api.Key{Resource: "namespaces", Name: c.Key.Namespace}); err == nil && namespace != nil {
				err = podsecurity.MayCreate(namespace.(*corev1.Namespace), prepared.(*corev1.Pod))
			}
		}
		if err != nil {
			m.refused, m.why = append(m.refused, c), append(m.why, command.Result{Err: err})
			continue
		}
		c.Object = prepared
		m.may = append(m.may, c)
	}
	return m
}
