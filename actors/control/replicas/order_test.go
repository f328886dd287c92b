package replicas

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
)

// Only recent rejections by a node delay the next pod. Pods lost with their node are replaced immediately,
// however many there are.
// The delay doubles with each rejection from 1 s to 5 minutes. want is the part that is left.
// Rejections older than an hour (rejectionWindow) do not count.
func TestRejectionBackoff(t *testing.T) {
	now := time.Unix(1e9, 0)
	failed := func(n int, reason string, ago time.Duration) (pods []*corev1.Pod) {
		for range n {
			pods = append(pods, &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{CreationTimestamp: metav1.NewTime(now.Add(-ago))},
				Status:     corev1.PodStatus{Phase: corev1.PodFailed, Reason: reason},
			})
		}
		return pods
	}
	for name, c := range map[string]struct {
		pods []*corev1.Pod
		want time.Duration
	}{
		"one refused now":           {failed(1, "OutOfcpu", 0), time.Second},
		"a third one":               {failed(3, "NodeAffinity", time.Second), 3 * time.Second},
		"many":                      {failed(50, "OutOfpods", time.Minute), 4 * time.Minute},
		"a day ago":                 {append(failed(50, "OutOfpods", 24*time.Hour), failed(1, "OutOfpods", 0)...), time.Second},
		"lost before they began":    {failed(50, api.ReasonNodeLost, 0), 0},
		"evicted before they began": {failed(50, "Evicted", 0), 0},
		"failed without a reason":   {failed(50, "", 0), 0},
	} {
		if got := rejectionBackoff(c.pods, now); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestScaleDownKeepsPodsSpread(t *testing.T) {
	var pods []*corev1.Pod
	for i, node := range "aaaaabbb" {
		pods = append(pods, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("web-", i)}, Spec: corev1.PodSpec{NodeName: string(node)}})
	}
	if kept := sortForDeletion(pods, pods)[6:]; kept[0].Spec.NodeName == kept[1].Spec.NodeName {
		t.Errorf("both remaining pods are on node %s, want one on each node", kept[0].Spec.NodeName)
	}
}
