package e2e

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/test/lab"
)

// DeployService applies a Deployment of one HTTP server on port 8080 and its Service, and returns
// the Service once the pod is ready. spec has the Service's fields other than its selector.
func DeployService(t *testing.T, h *lab.Host, name, spec string) *corev1.Service {
	t.Helper()
	h.TroupeIn(fmt.Sprintf(`apiVersion: v1
kind: Service
metadata: {name: %[1]s}
spec: {selector: {app: %[1]s}, %[2]s}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec: {selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}},
  spec: {containers: [{name: c, image: "troupe-test:1", args: [serve], readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}}]}}}
`, name, spec), "apply", "-f", "-")
	WaitReady(t, h, name, 1)
	svc, err := h.Client().CoreV1().Services(h.Namespace).Get(t.Context(), name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return svc
}

// PutToSleep lets a Deployment of [DeployService] scale to zero, and waits until its pods are gone.
func PutToSleep(t *testing.T, h *lab.Host, name string) {
	t.Helper()
	h.Troupe("annotate", "--overwrite", "deployment", name, sleep.AfterAnnotation+"=1s")
	WaitOutput(t, h, string(sleep.Sleeping), "get", "service", name, "-o", "jsonpath={.metadata.annotations}")
	WaitReady(t, h, name, 0)
}

// SourceSeen sends one request to a troupe-test server, and returns the client's address as the
// server sees it. in enters the client's network namespace, such as [lab.Host.In].
func SourceSeen(in func(func() error) error, to netip.AddrPort, timeout time.Duration) (netip.Addr, error) {
	var conn net.Conn
	if err := in(func() (err error) { conn, err = net.DialTimeout("tcp", to.String(), timeout); return err }); err != nil {
		return netip.Addr{}, err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(timeout))
	_, _ = io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n") // a failure also ends the read
	response, err := io.ReadAll(conn)
	for line := range strings.Lines(string(response)) {
		if from, ok := strings.CutPrefix(line, "from: "); ok {
			source, err := netip.ParseAddrPort(strings.TrimSpace(from))
			return source.Addr(), err
		}
	}
	return netip.Addr{}, fmt.Errorf("%s responds %q (error: %v)", to, response, err)
}

// WaitSource waits until [SourceSeen] succeeds. If want is valid, the server must see that address.
func WaitSource(t *testing.T, what string, in func(func() error) error, to netip.AddrPort, want netip.Addr) {
	t.Helper()
	lab.Eventually(t, Timeout, what+" reaches "+to.String(), func() error {
		got, err := SourceSeen(in, to, 2*time.Second)
		if err == nil && want.IsValid() && got != want {
			err = fmt.Errorf("the server sees %s, want %s", got, want)
		}
		return err
	})
}
