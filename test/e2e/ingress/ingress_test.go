//go:build integration

package ingress_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// defaultDeny is a host firewall that admits only the cluster's own traffic.
const defaultDeny = `iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables -A INPUT -p tcp --dport 7420:7421 -j ACCEPT; iptables -P INPUT DROP`

// TestIngress follows one site on a server and a worker node. Each subtest builds on the previous ones. Each node
// runs the built-in proxy as a host process while an Ingress exists. waitFor waits for a text in a troupe
// command's output, and a visitor is an HTTP client that connects to one node (fixture_test.go).
func TestIngress(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 1, 1) // one server (m1) and one worker (m2)
	server, worker, outside := c.Hosts[0], c.Hosts[1], e2e.NewHost(t, lab.Options{Switch: c.Net})
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	// shop is a Service with one pod, which echoes each request's line and headers, and logs "got terminated" on
	// SIGTERM.
	server.TroupeIn(shop(1), "apply", "-f", "-")
	worker.Exec("sh", "-ec", defaultDeny)
	t.Cleanup(func() {
		worker.Exec("iptables", "-P", "INPUT", "ACCEPT")
		worker.Exec("nft", "delete", "table", "ip", "filter")
	})
	server.Troupe("create", "namespace", "other")
	server.Troupe("create", "namespace", "apps") // which also sorts before "default", in case of equal creation times
	server.Troupe("create", "ingress", "older", "-n", "apps", "--class=elsewhere", "--rule=other.example.org/*=shop:80")
	step := func(name string, run func(t *testing.T)) {
		if !t.Run(name, run) {
			t.FailNow()
		}
	}
	const addresses = "jsonpath=[{.status.loadBalancer.ingress[*].ip}]"

	var hostProcess net.Listener
	step("a host process keeps its port", func(t *testing.T) {
		waitProxies(t, server, 0)
		if err := worker.In(func() (err error) { hostProcess, err = net.Listen("tcp", ":80"); return }); err != nil {
			t.Fatal(err)
		}
		defer hostProcess.Close()
		server.Troupe("create", "ingress", "shop", "--rule="+shopHost+"/*=shop:80,tls")
		const conflict = "on node m2, port 80 is not served because a host process uses it"
		waitFor(t, server, conflict, "why", "ingress", "shop")
		waitFor(t, server, "on node m2, port 80 is not served because a pod, a Service or a host process uses it", "get", "events", "--field-selector=reason=PortTaken")
	})

	step("every node serves HTTPS", func(t *testing.T) {
		for _, node := range c.Hosts {
			newVisitor(t, outside, node, nil).wait(t, "https://"+shopHost+"/cart", "200 OK", "request: GET /cart", "X-Forwarded-For: "+outside.Addr.String())
		}
		waitFor(t, server, fmt.Sprintf("[%s %s]", server.Addr, worker.Addr), "get", "ingress", "shop", "-o", addresses)
		// The proxy must run as nobody (65534), without capabilities.
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", waitProxies(t, worker, 1)[0]))
		for _, want := range []string{"Uid:\t65534\t65534\t65534", "CapPrm:\t0000000000000000", "NoNewPrivs:\t1"} {
			if !strings.Contains(string(status), want) {
				t.Errorf("the proxy's status lacks %q: %s%v", want, status, err)
			}
		}
	})

	step("a certificate and a challenge reach every node", func(t *testing.T) {
		roots := createCertificate(t, server, "shop-tls")
		server.Troupe("patch", "ingress", "shop", "--type=json", "-p", `[{"op":"add","path":"/spec/tls/0/secretName","value":"shop-tls"}]`)
		// The proxies answer the HTTP-01 challenges in this ConfigMap. Other tokens go to the backend, without a
		// redirect.
		server.Troupe("create", "configmap", "troupe-acme-challenges", "-n", "kube-system", "--from-literal=token=token.thumbprint")
		for _, node := range c.Hosts {
			v := newVisitor(t, outside, node, roots)
			v.wait(t, "https://"+shopHost+"/", "200 OK")
			v.wait(t, "http://"+shopHost+"/a?b", "308", "https://"+shopHost+"/a?b") // the worker's port 80 is free by now
			v.wait(t, "http://"+shopHost+"/.well-known/acme-challenge/token", "200 OK", "token.thumbprint")
			v.wait(t, "http://"+shopHost+"/.well-known/acme-challenge/foreign", "200 OK", "request: GET /.well-known/acme-challenge/foreign")
		}
		waitFor(t, server, "is served by 2 nodes", "why", "ingress", "shop")
	})

	step("another namespace cannot take the host", func(t *testing.T) {
		server.Troupe("create", "ingress", "copy", "-n", "other", "--rule="+shopHost+"/cart*=shop:80")
		waitFor(t, server, "belongs to the older Ingress default/shop", "why", "ingress", "copy", "-n", "other")
		newVisitor(t, outside, server, nil).wait(t, "https://"+shopHost+"/cart", "200 OK")
		waitFor(t, server, "host "+shopHost+" is not served", "why", "-n", "other")
		server.Troupe("delete", "ingress", "copy", "-n", "other")

		edit := `[{"op":"replace","path":"/spec/ingressClassName","value":"troupe"},{"op":"replace","path":"/spec/rules/0/host","value":"` + shopHost + `"}]`
		if _, stderr, code := server.TryTroupe("", "patch", "ingress", "older", "-n", "apps", "--type=json", "-p", edit); code == 0 || !strings.Contains(stderr, "would take it over") {
			t.Errorf("editing an older Ingress: exit code %d, %s", code, stderr)
		}
	})

	step("a Middleware reaches the worker node, and limits apply", func(t *testing.T) {
		checkMiddlewareAndLimit(t, server, newVisitor(t, outside, worker, nil))
	})

	step("a pod gets its signal after a request through another node", func(t *testing.T) {
		pod := e2e.WaitReady(t, server, "shop", 1)[0]
		via := map[string]*lab.Host{server.Name: worker, worker.Name: server}[pod.Spec.NodeName]
		form, send := io.Pipe()
		defer send.Close()
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+shopHost+"/set", form)
		if err != nil {
			t.Fatal(err)
		}
		// The body is read only after the pod has asked for it.
		request.Header = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Expect": {"100-continue"}}
		v, status := newVisitor(t, outside, via, nil), make(chan string, 1)
		v.Transport.(*http.Transport).ExpectContinueTimeout = e2e.Timeout
		go func() {
			response, err := v.Do(request)
			if err != nil {
				status <- err.Error()
				return
			}
			response.Body.Close()
			status <- response.Status
		}()
		fmt.Fprint(send, "path=/unused&")
		fmt.Fprint(send, "code=200")
		server.Troupe("delete", "pod", pod.Name, "--wait=false", "--grace-period=600")
		waitFor(t, server, "waits for the ingress to finish its requests", "why", "pod", pod.Name)
		server.Troupe("rollout", "status", "deployment", "shop", "--timeout=3m")
		if log := server.Troupe("logs", pod.Name); strings.Contains(log, "got terminated") {
			t.Errorf("the pod got its signal with a request in flight: %s", log)
		}
		send.Close()
		if got := <-status; got != "200 OK" {
			t.Errorf("the request in flight got %s, want 200 OK", got)
		}
		server.Troupe("wait", "pod", pod.Name, "--for=delete", "--timeout=3m")
	})

	step("metrics and the dashboard show the route", func(t *testing.T) {
		waitFor(t, server, `troupe_ingress_requests_total{code="2xx",host="shop.example.org",kind="Ingress",name="shop",namespace="default",path="/"}`, "get", "--raw", "/api/v1/nodes/m2/proxy/metrics")
		server.Troupe("create", "ingress", "blog", "--rule=blog.example.org/*=shop:80", "--annotation=nginx.ingress.kubernetes.io/enable-access-log=true")
		newVisitor(t, outside, worker, nil).wait(t, "http://blog.example.org/logged", "200 OK")
		waitFor(t, server, "in total", "get", "--raw", "/dashboard/object?of=ingresses.networking.k8s.io/default/blog")
		lab.Eventually(t, e2e.Timeout, "the request is logged", func() error {
			log, err := os.ReadFile(filepath.Join(worker.Data, "ingress", "access.log"))
			if !strings.Contains(string(log), `"uri":"/logged"`) || strings.Contains(string(log), shopHost) {
				return fmt.Errorf("%s%v", log, err)
			}
			return nil
		})
	})

	step("the proxy outlives the agent, and the agent restarts the proxy", func(t *testing.T) {
		pid := waitProxies(t, worker, 1)[0]
		worker.Kill()
		if err := newVisitor(t, outside, worker, nil).expect(http.MethodGet, "https://"+shopHost+"/", "", "200 OK"); err != nil {
			t.Errorf("without an agent: %v", err)
		}
		worker.Up()
		server.Troupe("create", "ingress", "news", "--rule=news.example.org/*=shop:80")
		newVisitor(t, outside, worker, nil).wait(t, "http://news.example.org/", "200 OK")
		if now := waitProxies(t, worker, 1)[0]; now != pid {
			t.Fatalf("the new agent replaced proxy %d by %d", pid, now)
		}
		if err := unix.Kill(pid, unix.SIGKILL); err != nil {
			t.Fatal(err)
		}
		newVisitor(t, outside, worker, nil).wait(t, "http://blog.example.org/", "200 OK")
	})

	step("the proxies stop with the node and with the last Ingress", func(t *testing.T) {
		worker.Down("--purge")
		waitProxies(t, worker, 0)
		if rules := worker.Exec("iptables", "-S"); strings.Contains(rules, "troupe-") {
			t.Errorf("firewall rules remain:\n%s", rules)
		}
		server.Troupe("delete", "ingress", "--all")
		waitProxies(t, server, 0)
	})
}
