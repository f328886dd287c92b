//go:build !race

// Without the race detector for the reason given in fuzz_test.go.

package apiserver

import (
	"bytes"
	"encoding/json"
	"io"
	"net/url"
	"testing"
	"testing/iotest"

	corev1 "k8s.io/api/core/v1"
)

// No port in a request can lead the proxy to another host or to an invalid URL.
func FuzzProxyPort(f *testing.F) {
	for _, seed := range []string{"", "80", "080", "http", "-1", "80@example.com", "80/x"} {
		f.Add(seed)
	}
	pod := &corev1.Pod{
		Spec:   corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080}}}}},
		Status: corev1.PodStatus{PodIP: "10.244.0.7"},
	}
	f.Fuzz(func(t *testing.T, port string) {
		host, err := podHost(pod, port)
		if err != nil {
			return
		}
		if u, err := url.Parse("http://" + host); err != nil || u.Hostname() != pod.Status.PodIP || u.Path != "" {
			t.Errorf("port %q leads to %q", port, host)
		}
	})
}

// patchBody must see the same nesting as a JSON decoder, however the body is split.
func FuzzPatchDepth(f *testing.F) {
	for _, seed := range []string{`1`, `{"a":[[],{"b":"[[[\"{"}]}`, `["\\",[[]]]`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		b := &patchBody{ReadCloser: io.NopCloser(iotest.OneByteReader(bytes.NewReader(text)))}
		if _, err := io.ReadAll(b); err != nil || !json.Valid(text) {
			return
		}
		depth, deepest, d := 0, 0, json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		for token, err := d.Token(); err == nil; token, err = d.Token() {
			switch token {
			case json.Delim('{'), json.Delim('['):
				depth++
				deepest = max(deepest, depth)
			case json.Delim('}'), json.Delim(']'):
				depth--
			}
		}
		if b.deepest != deepest {
			t.Errorf("depth %d, want %d", b.deepest, deepest)
		}
	})
}
