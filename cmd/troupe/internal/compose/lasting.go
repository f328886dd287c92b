package compose

import (
	"cmp"
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// makeLasting applies [convert.MakeLasting]. An existing service keeps its host name, because programs such as
// RabbitMQ name their data after it.
func (u *up) makeLasting(ctx context.Context, s *convert.Service) error {
	live := u.existing[keyOf(s.Workload)]
	if live == nil {
		return convert.MakeLasting(s, "")
	}
	if hostname := templateOf(live).Spec.Hostname; hostname != "" {
		return convert.MakeLasting(s, hostname)
	}
	pods, err := u.activePods(ctx, live)
	if err != nil {
		return err
	}
	if len(pods) == 0 {
		return convert.MakeLasting(s, "")
	}
	oldest := slices.MinFunc(pods, func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	return convert.MakeLasting(s, cmp.Or(oldest.Spec.Hostname, oldest.Name))
}

func isLasting(workload *object) bool {
	return templateOf(workload).Annotations[dockercompat.KeepFilesAnnotation] != ""
}

// activePods returns the pods of a workload that have neither finished nor been deleted.
func (t *target) activePods(ctx context.Context, workload *object) ([]*corev1.Pod, error) {
	pods, _, err := t.listPods(ctx, []string{workload.GetName()})
	return filter(pods, func(p *corev1.Pod) bool { return p.DeletionTimestamp == nil && !api.Ended(p.Status.Phase) }), err
}
