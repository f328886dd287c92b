package reconcile

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// admitWithoutServer stands in for [Deps.Admit] when there is no API server. It passes new
// pods through [Deps.PreparePod].
func (d Deps) admitWithoutServer(changes []command.Change) (m admitted) {
	var submitted, prepared api.Object // the pods of a batch share one object
	var err error
	for _, c := range changes {
		if !createsPod(c) {
			m.allowed = append(m.allowed, c)
			continue
		}
		if c.Object != submitted {
			submitted = c.Object
			namespace := journal.MustGet[*corev1.Namespace](d.Hub, "", c.Key.Namespace) // nil if it does not exist
			prepared, err = d.PreparePod(namespace, submitted.(*corev1.Pod))
		}
		if err != nil {
			m.rejected = append(m.rejected, c)
			m.rejections = append(m.rejections, command.Result{Err: err})
			continue
		}
		c.Object = prepared
		m.allowed = append(m.allowed, c)
	}
	return m
}
