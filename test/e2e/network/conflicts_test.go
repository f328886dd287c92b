//go:build integration

package network_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// checkReservedEndpoints needs a node with the address 192.0.2.2 and ready pods labelled app=web. It checks that a
// Service with the node's own IP cannot take a port from a host process (2222) or the API (7420), but gets a free
// one (2223).
func checkReservedEndpoints(t *testing.T, h *lab.Host) {
	var listener net.Listener
	if err := h.In(func() (err error) {
		listener, err = net.Listen("tcp", ":2222")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	host := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "the host") })}
	go func() { _ = host.Serve(listener) }()
	defer host.Close()

	h.TroupeIn(`{apiVersion: v1, kind: Service, metadata: {name: greedy}, spec: {type: LoadBalancer, selector: {app: web}, externalIPs: [192.0.2.2],
  ports: [{name: host, port: 2222, targetPort: 8080}, {name: api, port: 7420, targetPort: 8080}, {name: free, port: 2223, targetPort: 8080}]}}`, "apply", "-f", "-")
	// The caller, TestKindsOfServices, runs two pods.
	e2e.WaitRoundRobin(t, h, "http://192.0.2.2:2223/", 2)
	lab.Eventually(t, e2e.Timeout, "the host keeps its ports, and why reports it", func() error {
		why, _, _ := h.TryTroupe("", "why", "service/greedy")
		if why = strings.Join(strings.Fields(why), " "); !strings.Contains(why, "192.0.2.2:2222/TCP is not forwarded") || !strings.Contains(why, "192.0.2.2:7420/TCP is not forwarded") {
			return fmt.Errorf("why: %s", why)
		}
		if body, err := e2e.Get(h, "http://192.0.2.2:2222/"); body != "the host" {
			return fmt.Errorf("port 2222: %q, %v", body, err)
		}
		if pod, err := e2e.Backend(h, "http://192.0.2.2:7420/"); err == nil {
			return fmt.Errorf("pod %s responds at the API's port", pod)
		}
		return nil
	})

	// The default ranges are 10.96.0.0/16 for Services and 10.244.0.0/16 for pods.
	for ip, want := range map[string]string{"10.96.0.10": "must not be in the service range", "10.244.0.2": "must not be in the pod range"} {
		if _, stderr, code := h.TryTroupe("", "patch", "service", "greedy", "-p", `{"spec":{"externalIPs":["`+ip+`"]}}`); code == 0 || !strings.Contains(stderr, want) {
			t.Errorf("external IP %s: exit code %d, %s", ip, code, stderr)
		}
	}
}
