package apiservertest_test

import (
	"fmt"
	"io"
	"net/http"
	"runtime"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

// BenchmarkPages scrapes an agent with many pods, and reports the size of the responses. 150,000 pods is Kubernetes'
// limit for a cluster. /metrics has the agent's own metrics, and /metrics/state has series for each object, as
// kube-state-metrics does. storePods (scrape_test.go) stores one encoded pod under many keys. packed-B is the size
// after gzip.
func BenchmarkPages(b *testing.B) {
	for _, pods := range []int{1000, 150_000} {
		s := apiservertest.Start(b, nil)
		p := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "5e0d2f5a", Labels: map[string]string{"app": "web"}},
			Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "app:1"}}},
			Status: corev1.PodStatus{
				Phase: corev1.PodRunning, PodIP: "10.244.0.7", Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
				ContainerStatuses: []corev1.ContainerStatus{{Name: "c", Image: "app:1", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}},
			},
		}
		value, err := api.Encode(p)
		if err != nil {
			b.Fatal(err)
		}
		storePods(b, s, pods, value)
		for _, path := range []string{"/metrics", "/metrics/state"} {
			b.Run(fmt.Sprintf("%s of %d pods", path, pods), func(b *testing.B) {
				var bytes int64
				for b.Loop() {
					q, _ := http.NewRequest(http.MethodGet, "http://agent"+path, nil)
					q.Header.Set("Accept-Encoding", "gzip")
					r, err := s.HTTP().Do(q)
					if err != nil {
						b.Fatal(err)
					}
					if bytes, err = io.Copy(io.Discard, r.Body); err != nil || r.StatusCode != http.StatusOK {
						b.Fatal(r.Status, err)
					}
					r.Body.Close()
				}
				b.ReportMetric(float64(bytes), "packed-B")
				var m runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&m)
				b.ReportMetric(float64(m.HeapAlloc)/(1<<20), "heap-MiB")
			})
		}
	}
}
