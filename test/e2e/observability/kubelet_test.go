//go:build integration

package observability_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"k8s.io/client-go/tools/clientcmd"
	podresources "k8s.io/kubelet/pkg/apis/podresources/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const probedPod = `apiVersion: v1
kind: Pod
metadata: {name: probed}
spec:
  nodeName: worker
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: busybox
    imagePullPolicy: Never
    command: [sleep, 1h]
    readinessProbe: {exec: {command: [test, -S, /resources/kubelet.sock]}, periodSeconds: 2, timeoutSeconds: 30}
    volumeMounts: [{name: resources, mountPath: /resources}]
  volumes: [{name: resources, hostPath: {path: /var/lib/kubelet/pod-resources}}]
`

const kubeletPortPath = "jsonpath={.status.daemonEndpoints.kubeletEndpoint.Port}"

// kubeletClient calls kubelet APIs from a host and verifies them with the CA bundle of pods.
type kubeletClient struct {
	from         *lab.Host
	roots        *x509.CertPool
	token        string
	certificates []tls.Certificate
}

// check returns an error unless the response has the status code and contains text.
func (c kubeletClient) check(at netip.AddrPort, path string, code int, text string) error {
	request, err := http.NewRequest(http.MethodGet, "https://"+at.String()+path, nil)
	if err != nil {
		return err
	}
	if c.token != "" {
		request.Header.Set("Authorization", "Bearer "+c.token)
	}
	r, err := (&http.Client{Timeout: e2e.Timeout, Transport: &http.Transport{
		DialContext: c.from.Dial, TLSClientConfig: &tls.Config{RootCAs: c.roots, Certificates: c.certificates}, DisableKeepAlives: true,
	}}).Do(request)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil || r.StatusCode != code || !strings.Contains(string(body), text) {
		return fmt.Errorf("%s, want %d with %q: %.500s (%v)", r.Status, code, text, body, err)
	}
	return nil
}

func (c kubeletClient) expect(t *testing.T, at netip.AddrPort, path string, code int, text string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, at.String()+path, func() error { return c.check(at, path, code, text) })
}

// Troupe has no kubelet, but each agent serves kubelet's monitoring endpoints, with the same RBAC subresources. The
// server's port is occupied at first, so its Node must publish port 0 until the port is free.
func TestKubeletAPI(t *testing.T) {
	t.Parallel()
	cluster := e2e.NewCluster(t)
	server, worker := cluster.Host("server"), cluster.Host("worker")
	var occupant net.Listener
	if err := server.In(func() (err error) { occupant, err = net.Listen("tcp4", ":10250"); return err }); err != nil {
		t.Fatal(err)
	}
	defer occupant.Close()
	server.Up()
	cluster.Hosts = append(cluster.Hosts, server)
	if port := server.Troupe("get", "node/server", "-o", kubeletPortPath); port != "0" {
		t.Errorf("the node publishes port %s, which another program has", port)
	}
	occupant.Close()

	worker.Options.Flags = append(worker.Options.Flags, "--kubelet-port", "10260")
	cluster.Invite(worker, "node")
	worker.Up()
	worker.LoadImages("busybox")
	server.TroupeIn(probedPod, "apply", "-f", "-")
	server.Troupe("create", "serviceaccount", "scraper")
	server.Troupe("create", "clusterrole", "scraper", "--verb=get", "--resource=nodes/metrics,nodes/healthz")
	server.Troupe("create", "clusterrole", "lister", "--verb=get", "--resource=nodes/pods,nodes/stats", "--resource-name=worker")
	for _, role := range []string{"scraper", "lister"} {
		server.Troupe("create", "clusterrolebinding", role, "--clusterrole="+role, "--serviceaccount=default:scraper")
	}
	e2e.WaitPod(t, server, "probed", "sees the pod-resources socket", e2e.IsReady)
	e2e.WaitOutput(t, server, "10250", "get", "node/server", "-o", kubeletPortPath)
	e2e.WaitOutput(t, server, "10260", "get", "node/worker", "-o", kubeletPortPath)

	atServer, atWorker := netip.AddrPortFrom(server.Addr, 10250), netip.AddrPortFrom(worker.Addr, 10260)
	anonymous := kubeletClient{from: server, roots: x509.NewCertPool()}
	anonymous.roots.AppendCertsFromPEM([]byte(server.Troupe("exec", "probed", "--", "cat", "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt")))
	scraper := anonymous
	scraper.token = strings.TrimSpace(server.Troupe("create", "token", "scraper"))

	t.Run("tokens", func(t *testing.T) {
		invalid := anonymous
		invalid.token = "invalid"
		for _, at := range []netip.AddrPort{atServer, atWorker} {
			anonymous.expect(t, at, "/healthz", http.StatusUnauthorized, "")
			invalid.expect(t, at, "/healthz", http.StatusUnauthorized, "invalid bearer token")
			scraper.expect(t, at, "/healthz", http.StatusOK, "ok")
			scraper.expect(t, at, "/metrics/resource", http.StatusOK, "node_cpu_usage_seconds_total")
			// The metrics about API objects are not part of the kubelet API.
			scraper.expect(t, at, "/metrics/state", http.StatusNotFound, "")
		}
		scraper.expect(t, atServer, "/pods", http.StatusForbidden, "user=system:serviceaccount:default:scraper")
		for path, text := range map[string]string{
			"/metrics":          `kubelet_runtime_operations_total{operation_type="start_container"}`,
			"/metrics/cadvisor": `pod="probed"`,
			"/metrics/probes":   `probe_type="Readiness",result="successful"`,
			"/stats/summary":    `"name":"probed"`,
			"/pods":             `"name":"probed"`,
		} {
			scraper.expect(t, atWorker, path, http.StatusOK, text)
		}
		e2e.WaitOutput(t, server.For(t), "ok", "get", "--raw", "/api/v1/nodes/worker:10260/proxy/healthz")
	})

	t.Run("client certificates", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "kubeconfig")
		server.For(t).Troupe("credential", "create", "--user", "monitor", "--group", "system:monitoring", file)
		config, err := clientcmd.BuildConfigFromFlags("", file)
		if err != nil {
			t.Fatal(err)
		}
		certificate, err := tls.X509KeyPair(config.CertData, config.KeyData)
		if err != nil {
			t.Fatal(err)
		}
		monitor := anonymous
		monitor.certificates = []tls.Certificate{certificate}
		for _, at := range []netip.AddrPort{atServer, atWorker} {
			monitor.expect(t, at, "/metrics", http.StatusOK, "kubelet_node_name")
			monitor.expect(t, at, "/pods", http.StatusForbidden, "user=monitor")
		}
		server.For(t).Troupe("credential", "revoke", "--file", file)
		for _, at := range []netip.AddrPort{atServer, atWorker} {
			monitor.expect(t, at, "/pods", http.StatusUnauthorized, "revoked")
		}
	})

	t.Run("pod resources", func(t *testing.T) {
		conn, err := grpc.NewClient("unix://"+filepath.Join(worker.Run, "pod-resources", "kubelet.sock"), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		got, err := podresources.NewPodResourcesListerClient(conn).Get(e2e.RequestContext(t), &podresources.GetPodResourcesRequest{PodNamespace: "default", PodName: "probed"})
		if containers := got.GetPodResources().GetContainers(); len(containers) != 1 || containers[0].GetName() != "c" {
			t.Errorf("want only the container c, got %v, %v", got, err)
		}
	})

	// A single node without --advertise serves only its own host and pods. Its API listens at 10.96.0.10:7420.
	t.Run("a single node", func(t *testing.T) {
		single := e2e.StartWith(t, lab.Options{Name: "single", Switch: cluster.Net})
		client := kubeletClient{from: single, roots: x509.NewCertPool()}
		e2e.WaitOutput(t, single, "BEGIN", "get", "configmap/kube-root-ca.crt", "-o", "yaml")
		client.roots.AppendCertsFromPEM([]byte(single.Troupe("get", "configmap/kube-root-ca.crt", "-o", `jsonpath={.data.ca\.crt}`)))
		at := netip.AddrPortFrom(single.Addr, 10250)
		client.expect(t, at, "/healthz", http.StatusUnauthorized, "")
		apiEndpoint := netip.MustParseAddrPort("10.96.0.10:7420") // what Prometheus discovers and verifies
		client.expect(t, apiEndpoint, "/healthz", http.StatusOK, "ok")

		client.from = server
		var failed net.Error
		if err := client.check(at, "/healthz", http.StatusUnauthorized, ""); !errors.As(err, &failed) {
			t.Errorf("the port must be closed to other hosts: %v", err)
		}
	})
}
