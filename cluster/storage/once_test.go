package storage

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/kubernetes/pkg/registry/core/pod"

	"github.com/troupe-sh/troupe/api"
)

func TestAnAtMostOncePodIsDeletedGracefully(t *testing.T) {
	none := int64(0)
	for name, test := range map[string]struct {
		edit  func(*core.Pod)
		asked *int64
		want  int64
	}{
		"it runs": {want: 1},
		"it has a grace": {edit: func(p *core.Pod) {
			p.Spec.TerminationGracePeriodSeconds = new(int64)
			*p.Spec.TerminationGracePeriodSeconds = 7
		}, want: 7},
		"by force":                 {asked: &none},
		"it has no machine":        {edit: func(p *core.Pod) { p.Spec.NodeName = "" }},
		"it has ended":             {edit: func(p *core.Pod) { p.Status.Phase = core.PodFailed }},
		"it may run several times": {edit: func(p *core.Pod) { p.Annotations = nil }},
	} {
		p := &core.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{api.AtMostOnceAnnotation: "true"}}}
		p.Spec.NodeName, p.Spec.TerminationGracePeriodSeconds = "n1", &none
		if test.edit != nil {
			test.edit(p)
		}
		options := &metav1.DeleteOptions{GracePeriodSeconds: test.asked}
		if ok := (atMostOnceStrategy{pod.Strategy}).CheckGracefulDelete(t.Context(), p, options); !ok || *options.GracePeriodSeconds != test.want {
			t.Errorf("%s: %d s, want %d", name, *options.GracePeriodSeconds, test.want)
		}
	}
}
