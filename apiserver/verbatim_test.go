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

	"github.com/troupe-sh/troupe/internal/must"
)

// Protobuf and JSON lists are assembled from the stored bytes, without decoding. The response must be identical to that of
// Kubernetes' encoder, including errors and compression.
func TestVerbatimListsMatchKubernetesEncoding(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	for i := range 30 {
		p := pod(fmt.Sprint("p", i))
		p.Labels, p.Annotations = map[string]string{"third": fmt.Sprint(i % 3)}, map[string]string{"long": strings.Repeat("x", 1000*i)}
		must.Get(s.Client("").CoreV1().Pods("default").Create(t.Context(), p, createOptions))(t)
	}
	s.Must(service("a"))
	s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
	get := func(path, accept string) (head string, body []byte) {
		r := must.Get(http.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/api/v1/"+path, nil))(t)
		r.Header.Set("Accept", accept)
		response := must.Get(s.HTTP().Do(r))(t)
		defer response.Body.Close()
		return fmt.Sprint(response.Status, response.Header["Content-Type"], response.Uncompressed), must.Get(io.ReadAll(response.Body))(t)
	}
	page := must.Get(s.Client("").CoreV1().Pods("").List(t.Context(), metav1.ListOptions{Limit: 7}))(t)
	for _, path := range []string{
		"pods", "pods?limit=7", "pods?limit=7&continue=" + page.Continue, "pods?labelSelector=third%3D1&limit=4", "pods?labelSelector=none", "pods?labelSelector=%21%21",
		"namespaces/default/pods?fieldSelector=metadata.name%3Dp3", "namespaces", "nodes", "services", "configmaps", "pods?pretty=true",
	} {
		for _, mediaType := range []string{runtime.ContentTypeProtobuf, runtime.ContentTypeJSON, runtime.ContentTypeYAML, "*/*"} {
			head, got := get(path, mediaType+", */*")
			wantHead, want := get(path, mediaType+";q=1") // a parameter selects Kubernetes' encoder
			if head != wantHead || !bytes.Equal(got, want) {
				t.Errorf("%s as %s: %s, %d bytes; want %s, %d bytes", path, mediaType, head, len(got), wantHead, len(want))
			}
		}
	}
}
