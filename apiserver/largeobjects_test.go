//go:build !race

// These tests encode megabytes of JSON. With the race detector on a busy host, that outlasts
// Kubernetes' deadline of 34 seconds for a write.

package apiserver_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"runtime"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
)

// A body and a stored object can each have 3 MiB (3145728 bytes), and annotations 256 KiB. big(n) has n times 100 kB.
func TestTooLarge(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	c := s.HTTP()
	client := s.Client("").CoreV1()
	post := func(path string, o any) (int, metav1.Status) {
		resp, _, status := send(t, c, http.MethodPost, path, nil, bytes.NewReader(must.Get(json.Marshal(o))(t)))
		return resp.StatusCode, status
	}
	big := func(n int) *corev1.Pod {
		p := pod("big")
		p.Kind, p.APIVersion = "Pod", "v1"
		for i := range n {
			p.Spec.Containers[0].Env = append(p.Spec.Containers[0].Env, corev1.EnvVar{Name: fmt.Sprintf("E%d", i), Value: strings.Repeat("x", 100_000)})
		}
		return p
	}
	pods := "/api/v1/namespaces/default/pods"
	if code, status := post(pods, big(32)); code != http.StatusRequestEntityTooLarge || !strings.Contains(status.Message, "limit is 3145728") {
		t.Errorf("a body over the limit: %d %+v", code, status)
	}
	if code, status := post(pods, big(20)); code != http.StatusCreated {
		t.Errorf("a pod of 2 MB: %d %+v", code, status)
	}
	// The patch is below the limit, and the patched pod is above it.
	more := must.Get(json.Marshal(map[string]any{"status": map[string]any{"message": strings.Repeat("y", 2_000_000)}}))(t)
	resp, text, status := send(t, c, http.MethodPatch, pods+"/big/status", map[string]string{"Content-Type": "application/merge-patch+json"}, bytes.NewReader(more))
	if resp.StatusCode != http.StatusRequestEntityTooLarge || !strings.Contains(status.Message, "the limit is 3145728") {
		t.Errorf("grown over the limit: %d %.300s", resp.StatusCode, text)
	}
	if got := must.Get(client.Pods("default").Get(ctx, "big", metav1.GetOptions{}))(t); got.Status.Message != "" {
		t.Error("the rejected patch was stored")
	}
	annotated := configMap("annotated")
	annotated.Annotations = map[string]string{"a": strings.Repeat("x", 257<<10)}
	if _, err := client.ConfigMaps("default").Create(ctx, annotated, createOptions); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "metadata.annotations: Too long") {
		t.Errorf("annotations over their limit: %.200v", err)
	}
	endless, stop := endlessBody()
	defer stop()
	if resp, text, _ := send(t, c, http.MethodPost, configMapsPath, nil, endless); resp.StatusCode != http.StatusRequestEntityTooLarge {
		t.Errorf("an endless body: %d %.300s", resp.StatusCode, text)
	}
}

// Clients that never read their responses must not block writes or leak goroutines.
func TestStalledClientsDoNotBlockWrites(t *testing.T) {
	s := startAPIServer(t)
	big := configMap("big")
	big.Data["a"] = strings.Repeat("x", 300_000) // more than a socket holds; much more only costs time
	s.Must(big)
	before := runtime.NumGoroutine()
	var conns []net.Conn
	for i := range 300 { // below the limit of concurrent reads
		conn := dial(t, s)
		query := ""
		if i%2 == 0 {
			query = "?watch=1"
		}
		fmt.Fprintf(conn, "GET %s%s HTTP/1.1\r\nHost: x\r\n\r\n", configMapsPath, query)
		conns = append(conns, conn)
	}
	c := s.Client("").CoreV1().ConfigMaps("default")
	for i := range 20 {
		small := must.Get(c.Create(t.Context(), configMap(fmt.Sprint("m-", i)), createOptions))(t)
		if err := c.Delete(t.Context(), small.Name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	for _, conn := range conns {
		_ = conn.Close()
	}
	expectNoGoroutineLeak(t, before)
}
