//go:build integration

package network_test

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const serviceManifests = `apiVersion: v1
kind: Service
metadata: {name: node}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: external}
spec: {selector: {app: web}, externalIPs: [192.0.2.7], ports: [{port: 8081, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: sticky}
spec: {selector: {app: web}, sessionAffinity: ClientIP, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: echo}
spec: {selector: {app: web}, ports: [{port: 53, protocol: UDP, targetPort: 5353}]}
---
apiVersion: v1
kind: Service
metadata: {name: nobody}
spec: {selector: {app: nobody}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: byhand}
spec: {ports: [{port: 80, targetPort: 8080}]}
`

// Two pods serve a Service of each kind, on a node with the address 192.0.2.2.
func TestKindsOfServices(t *testing.T) {
	t.Parallel()
	h := e2e.NewHost(t, lab.Options{Containerd: lab.StartContainerd(t)})
	h.Exec("ip", "link", "add", "ext0", "type", "veth", "peer", "name", "ext1")
	t.Cleanup(func() { h.Exec("ip", "link", "delete", "ext0") })
	h.Exec("ip", "link", "set", "ext0", "up")
	h.Exec("ip", "link", "set", "ext1", "up")
	h.Exec("ip", "address", "add", "192.0.2.2/24", "dev", "ext0")
	h.Up()
	h.LoadImages("troupe-test")
	h.TroupeIn(e2e.RCManifest("web", 2, "troupe-test", "serve", "--udp", "5353"), "apply", "-f", "-")
	servers := e2e.WaitReady(t, h, "web", 2)
	h.TroupeIn(serviceManifests, "apply", "-f", "-")
	getService := func(name string) *corev1.Service {
		t.Helper()
		s, err := h.Client().CoreV1().Services("default").Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	// Troupe balances by exact round robin, so each pod gets five of ten connections. Backend returns the responding
	// pod.
	checkBalanced := func(t *testing.T, url string) {
		t.Helper()
		e2e.WaitRoundRobin(t, h, url, 2) // both listen
		perPod := map[string]int{}
		for range 10 {
			backend, err := e2e.Backend(h, url)
			if err != nil {
				t.Fatal(err)
			}
			perPod[backend]++
		}
		if perPod[servers[0].Name] != 5 || perPod[servers[1].Name] != 5 {
			t.Errorf("10 connections went to %v, want 5 each", perPod)
		}
	}
	t.Run("NodePort", func(t *testing.T) {
		port := strconv.Itoa(int(getService("node").Spec.Ports[0].NodePort))
		checkBalanced(t, "http://"+net.JoinHostPort("192.0.2.2", port)+"/")
	})
	t.Run("external IP", func(t *testing.T) { checkBalanced(t, "http://192.0.2.7:8081/") })
	t.Run("session affinity", func(t *testing.T) {
		url := "http://" + getService("sticky").Spec.ClusterIP + "/"
		e2e.WaitHTTP(t, h, url)
		first, err := e2e.Backend(h, url)
		for range 10 {
			backend, err2 := e2e.Backend(h, url)
			if err != nil || err2 != nil || backend != first {
				t.Fatalf("want the same backend, got %s (%v), then %s (%v)", first, err, backend, err2)
			}
		}
	})
	t.Run("UDP", func(t *testing.T) {
		lab.Eventually(t, e2e.Timeout, "the echo answers", func() error {
			c, err := h.Dial(t.Context(), "udp", net.JoinHostPort(getService("echo").Spec.ClusterIP, "53"))
			if err != nil {
				return err
			}
			defer c.Close()
			if err := c.SetDeadline(time.Now().Add(time.Second)); err != nil {
				return err
			}
			buf := make([]byte, 1<<10)
			if _, err = c.Write([]byte("hello")); err != nil {
				return err
			}
			n, err := c.Read(buf)
			if err == nil && !strings.Contains(string(buf[:n]), "text: hello") {
				err = fmt.Errorf("%s", buf[:n])
			}
			return err
		})
	})
	t.Run("a Service without endpoints refuses connections", func(t *testing.T) {
		lab.Eventually(t, e2e.Timeout, "the connection is refused", func() error {
			_, err := e2e.Get(h, "http://"+getService("nobody").Spec.ClusterIP+"/")
			if err == nil || !strings.Contains(err.Error(), "connection refused") {
				return fmt.Errorf("answer: %v", err)
			}
			return nil
		})
	})
	t.Run("endpoints written by hand", func(t *testing.T) {
		h.TroupeIn(fmt.Sprintf("{apiVersion: v1, kind: Endpoints, metadata: {name: byhand}, subsets: [{addresses: [{ip: %s}], ports: [{port: 8080}]}]}",
			servers[1].Status.PodIP), "apply", "-f", "-")
		url := "http://" + getService("byhand").Spec.ClusterIP + "/"
		e2e.WaitHTTP(t, h, url)
		if backend, err := e2e.Backend(h, url); err != nil || backend != servers[1].Name {
			t.Errorf("backend = %q, want the pod in the Endpoints: %v", backend, err)
		}
	})
	t.Run("reserved endpoints", func(t *testing.T) { checkReservedEndpoints(t, h) })
	t.Run("deleted nftables rules are restored", func(t *testing.T) {
		h.Exec("nft", "delete", "table", "ip", "troupe")
		checkBalanced(t, "http://192.0.2.7:8081/")
		h.Exec("nft", "flush", "table", "ip", "troupe")
		checkBalanced(t, "http://192.0.2.7:8081/")
	})
}
