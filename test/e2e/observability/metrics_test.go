//go:build integration

package observability_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// With --public-metrics, a single node's processes and pods can read its metrics without credentials,
// and nothing else.
func TestMetricsForEverybody(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Containerd: lab.StartContainerd(t), Flags: []string{"--public-metrics"}})
	ca, err := os.ReadFile(filepath.Join(h.Data, "api", "ca.crt"))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	client := &http.Client{Transport: &http.Transport{
		DialContext: h.Dial, TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "kubernetes.default.svc"}, DisableKeepAlives: true,
	}}
	for path, want := range map[string]int{
		"/metrics": http.StatusOK, "/metrics/cadvisor": http.StatusOK, "/metrics/state": http.StatusOK, "/stats/summary": http.StatusOK,
		"/api/v1/pods": http.StatusForbidden, "/apis": http.StatusForbidden, "/api/v1/nodes/" + h.Name + "/proxy/metrics": http.StatusForbidden,
	} {
		lab.Eventually(t, e2e.Timeout, path, func() error { // the listener for pods opens last
			// A single node serves its API to pods at the tenth address of the Service range.
			r, err := client.Get("https://10.96.0.10:7420" + path)
			if err != nil {
				return err
			}
			defer r.Body.Close()
			if _, err := io.Copy(io.Discard, r.Body); err != nil || r.StatusCode != want {
				return fmt.Errorf("%s, want %d (%v)", r.Status, want, err)
			}
			return nil
		})
	}
}
