package apiserver_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

func TestVerbatimListsMatchKubernetesEncoding(t *testing.T) {
	s := start(t)
	for i := range 30 {
		p := pod(fmt.Sprint("p", i))
		p.Labels, p.Annotations = map[string]string{"third": fmt.Sprint(i % 3)}, map[string]string{"long": strings.Repeat("x", 1000*i)}
		must[*corev1.Pod](t)(s.Client("").CoreV1().Pods("default").Create(t.Context(), p, none))
	}
	s.Must(service("a"))
	s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
	get := func(path, accept string) (how string, body []byte) {
		r := must[*http.Request](t)(http.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/api/v1/"+path, nil))
		r.Header.Set("Accept", accept)
		answer := must[*http.Response](t)(s.HTTP().Do(r))
		defer answer.Body.Close()
		return fmt.Sprint(answer.Status, answer.Header["Content-Type"], answer.Uncompressed), must[[]byte](t)(io.ReadAll(answer.Body))
	}
	page := must[*corev1.PodList](t)(s.Client("").CoreV1().Pods("").List(t.Context(), metav1.ListOptions{Limit: 7}))
	for _, path := range []string{
		"pods", "pods?limit=7", "pods?limit=7&continue=" + page.Continue, "pods?labelSelector=third%3D1&limit=4", "pods?labelSelector=none", "pods?labelSelector=%21%21",
		"namespaces/default/pods?fieldSelector=metadata.name%3Dp3", "namespaces", "nodes", "services", "configmaps",
	} {
		how, got := get(path, runtime.ContentTypeProtobuf+", */*")
		wanted, want := get(path, runtime.ContentTypeProtobuf+";q=1") // a parameter selects Kubernetes' encoder
		if how != wanted || !bytes.Equal(got, want) {
			t.Errorf("%s: %s, %d bytes; want %s, %d bytes", path, how, len(got), wanted, len(want))
		}
	}
}
