//go:build integration

package network_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The host's upstream resolver changes from the first to the second. No other server resolves external
// names.
const (
	firstUpstream  = "127.0.0.99"
	secondUpstream = "127.0.0.98"
)

// serveUpstreamDNS serves DNS at addr on the host until the test ends. It resolves at.example.com to addr.
func serveUpstreamDNS(t *testing.T, h *lab.Host, addr string) {
	t.Helper()
	record := func(text string) dns.RR {
		r, err := dns.NewRR(text)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	soa := record("example.com. 60 IN SOA ns.example.com. root.example.com. 1 2 3 4 30")
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg).SetReply(q)
		m.RecursionAvailable = true
		switch query := q.Question[0]; {
		case query.Name == "www.example.com." && query.Qtype == dns.TypeA:
			m.Answer = []dns.RR{record("www.example.com. 60 IN A 192.0.2.1")}
		case query.Name == "at.example.com." && query.Qtype == dns.TypeA:
			m.Answer = []dns.RR{record("at.example.com. 0 IN A " + addr)}
		case query.Name == "www.example.com.", query.Name == "at.example.com.":
			m.Ns = []dns.RR{soa}
		default:
			m.Rcode, m.Ns = dns.RcodeNameError, []dns.RR{soa}
		}
		_ = w.WriteMsg(m)
	})
	var servers []*dns.Server
	err := h.In(func() error {
		p, err := net.ListenPacket("udp4", addr+":53")
		if err != nil {
			return err
		}
		l, err := net.Listen("tcp4", addr+":53")
		if err != nil {
			return err
		}
		servers = []*dns.Server{{PacketConn: p, Handler: handler}, {Listener: l, Handler: handler}}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range servers {
		up := make(chan struct{})
		s.NotifyStartedFunc = func() { close(up) }
		go func() { _ = s.ActivateAndServe() }()
		<-up
		t.Cleanup(func() { _ = s.Shutdown() })
	}
}

// buildMuslLookup builds a program that looks up names with musl's resolver.
func buildMuslLookup(t *testing.T, path string) {
	t.Helper()
	const source = `
#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>
int main(int argc, char **argv) {
	struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM}, *found;
	int err = getaddrinfo(argv[1], 0, &hints, &found);
	if (err) return fprintf(stderr, "%s: %s\n", argv[1], gai_strerror(err)), 1;
	for (; found; found = found->ai_next) {
		char text[INET6_ADDRSTRLEN];
		getnameinfo(found->ai_addr, found->ai_addrlen, text, sizeof text, 0, 0, NI_NUMERICHOST);
		puts(text);
	}
	return 0;
}
`
	if err := os.WriteFile(path+".c", []byte(source), 0o644); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("musl-gcc", "-static", "-o", path, path+".c").CombinedOutput(); err != nil {
		t.Fatalf("musl-gcc: %v: %s", err, out)
	}
}

// occupyPort binds a port at addr, which need not be assigned to the host.
func occupyPort(t *testing.T, h *lab.Host, addr string) (held net.PacketConn) {
	t.Helper()
	free := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		return errors.Join(c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) }), err)
	}}
	if err := h.In(func() (err error) {
		held, err = free.ListenPacket(e2e.RequestContext(t), "udp4", addr)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return held
}

const namesManifest = `apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  clusterIP: 10.96.7.7
  selector: {app: web}
  ports: [{name: http, port: 80, targetPort: 8080}]
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  clusterIP: None
  selector: {app: db}
  ports: [{name: sql, port: 5432, targetPort: 8080}]
---
apiVersion: v1
kind: Service
metadata: {name: site}
spec: {type: ExternalName, externalName: www.example.com}
---
apiVersion: v1
kind: Service
metadata: {name: ring}
spec: {type: ExternalName, externalName: ring.default.svc.cluster.local}
---
apiVersion: v1
kind: Service
metadata: {name: many}
spec: {clusterIP: None, ports: [{port: 80}]}
---
apiVersion: v1
kind: Pod
metadata: {name: db-0, labels: {app: db}}
spec:
  hostname: db-0
  subdomain: db
  terminationGracePeriodSeconds: 1
  containers: [{name: c, image: troupe-test, imagePullPolicy: IfNotPresent}]
---
apiVersion: v1
kind: Pod
metadata: {name: ask}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: dnsutils:1
    imagePullPolicy: IfNotPresent
    command: [sleep, infinity]
    volumeMounts: [{name: tools, mountPath: /tools}]
  volumes: [{name: tools, hostPath: {path: %s}}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: many-1, labels: {kubernetes.io/service-name: many}}
addressType: IPv4
ports: [{port: 80}]
endpoints:
`

// Pods and the host resolve Service names with each of the common resolvers. Cluster DNS is part of the agent, and has
// the address 10.96.0.10 on the host's loopback interface.
func TestNames(t *testing.T) {
	t.Parallel()
	h := e2e.NewHost(t, lab.Options{Resolvers: []string{firstUpstream}, Restart: true})
	serveUpstreamDNS(t, h, firstUpstream)
	serveUpstreamDNS(t, h, secondUpstream)
	// The cluster DNS server listens on port 7453. It must report a conflict there, and recover when the port is
	// free.
	held := occupyPort(t, h, "10.96.0.10:7453")
	h.Up()
	lab.Eventually(t, e2e.Timeout, "the log reports the port conflict", func() error {
		log, err := os.ReadFile(filepath.Join(h.Data, "trouped.log"))
		if err != nil || strings.Contains(string(log), "another program is listening on this port") {
			return err
		}
		return fmt.Errorf("it does not")
	})
	held.Close()
	h.LoadImages("dnsutils", "troupe-test")
	tools := filepath.Join(h.Dir, "tools")
	if err := os.Mkdir(tools, 0o755); err != nil {
		t.Fatal(err)
	}
	buildMuslLookup(t, filepath.Join(tools, "musl"))
	manifest := fmt.Sprintf(namesManifest, tools)
	var many []string
	for i := range 60 {
		addr := fmt.Sprintf("198.51.100.%d", i)
		many = append(many, addr)
		manifest += fmt.Sprintf("- {addresses: [%s]}\n", addr)
	}
	h.TroupeIn(manifest, "apply", "-f", "-")
	e2e.WaitPod(t, h, "ask", "is Ready", e2e.IsReady)
	db := e2e.WaitPod(t, h, "db-0", "is Ready", e2e.IsReady).Status.PodIP
	reverse, err := dns.ReverseAddr(db)
	if err != nil {
		t.Fatal(err)
	}

	// runInPod returns a command's output with normalized spaces, or "code N" and its error.
	runInPod := func(pod string, command ...string) string {
		out, stderr, code := h.TryTroupe("", append([]string{"exec", pod, "--"}, command...)...)
		if code != 0 {
			return fmt.Sprintf("code %d %s", code, stderr)
		}
		return strings.Join(strings.Fields(out), " ")
	}
	want := func(what, got, want string) {
		t.Helper()
		if got != want {
			t.Errorf("%s:\n got %q\nwant %q", what, got, want)
		}
	}
	waitResolves := func() {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "the pod of db is found by its name", func() error {
			if got := runInPod("ask", "dig", "+short", "+search", "+tries=1", "+timeout=1", "db-0.db"); got != db {
				return fmt.Errorf("%q", got)
			}
			return nil
		})
	}
	waitResolves()

	t.Run("files", func(t *testing.T) {
		want("resolv.conf", runInPod("ask", "cat", "/etc/resolv.conf"), "search default.svc.cluster.local svc.cluster.local cluster.local nameserver 10.96.0.10 options ndots:5")
		if hosts := h.Troupe("exec", "db-0", "--", "cat", "/etc/hosts"); !strings.Contains(hosts, db+"\tdb-0.db.default.svc.cluster.local\tdb-0\n") {
			t.Errorf("/etc/hosts of db-0: %s", hosts)
		}
		want("variables", runInPod("ask", "printenv", "WEB_SERVICE_HOST", "WEB_SERVICE_PORT_HTTP", "WEB_PORT"), "10.96.7.7 80 tcp://10.96.7.7:80")
	})
	t.Run("glibc", func(t *testing.T) {
		glibc := func(names ...string) string {
			words := strings.Fields(runInPod("ask", append([]string{"getent", "ahostsv4"}, names...)...))
			slices.Sort(words)
			return strings.Join(slices.Compact(words), " ")
		}
		for name, addr := range map[string]string{
			"web": "10.96.7.7", "WEB.default": "10.96.7.7", "web.default.svc": "10.96.7.7", "web.default.svc.cluster.local.": "10.96.7.7",
			"db": db, "db-0.db": db, "www.example.com": "192.0.2.1", "site": "192.0.2.1",
		} {
			if got := glibc(name); !strings.Contains(got, addr+" DGRAM RAW STREAM") {
				t.Errorf("%s: %q lacks %s", name, got, addr)
			}
		}
		// The response does not fit in a UDP packet, so the resolver retries over TCP.
		got := glibc("many")
		for _, addr := range many {
			if !strings.Contains(got, addr+" ") {
				t.Errorf("many: %q lacks %s", got, addr)
			}
		}
		want("an address", runInPod("ask", "getent", "hosts", db), db+" db-0.db.default.svc.cluster.local")
		// getent exits with 2 if it finds no address. "ring" is a CNAME to itself.
		for _, name := range []string{"none", "none.default.svc.cluster.local", "none.example.com", "ring"} {
			if got := runInPod("ask", "getent", "ahosts", name); !strings.HasPrefix(got, "code 2 ") {
				t.Errorf("unexpected result for %s: %q", name, got)
			}
		}
	})
	t.Run("musl", func(t *testing.T) {
		for name, addr := range map[string]string{"web": "10.96.7.7", "db-0.db": db, "www.example.com": "192.0.2.1", "site": "192.0.2.1"} {
			want(name, runInPod("ask", "/tools/musl", name), addr)
		}
		if got := strings.Fields(runInPod("ask", "/tools/musl", "many")); len(got) < 10 || !slices.Contains(many, got[0]) { // musl uses only UDP
			t.Errorf("many: got %q, want at least 10 of its addresses", got)
		}
		if got := runInPod("ask", "/tools/musl", "none"); !strings.HasPrefix(got, "code 1 ") {
			t.Errorf("an unknown name: got %q, want a failure", got)
		}
	})
	t.Run("go", func(t *testing.T) {
		want("all", runInPod("db-0", "troupe-test", "resolve", "web", "web.default.svc.cluster.local", "www.example.com", "site"), "10.96.7.7 10.96.7.7 192.0.2.1 192.0.2.1")
		if got := runInPod("db-0", "troupe-test", "resolve", "none"); !strings.Contains(got, "no such host") {
			t.Errorf("an unknown name: got %q, want a failure", got)
		}
	})
	t.Run("busybox", func(t *testing.T) {
		for name, addr := range map[string]string{"web.default.svc.cluster.local": "10.96.7.7", "www.example.com": "192.0.2.1"} {
			if got := runInPod("db-0", "nslookup", name); !strings.Contains(got, addr) {
				t.Errorf("unexpected result for %s: %q", name, got)
			}
		}
	})
	t.Run("dig", func(t *testing.T) {
		clients := map[string]func(args ...string) string{
			"pod": func(args ...string) string { return runInPod("ask", append([]string{"dig"}, args...)...) },
			"host": func(args ...string) string {
				return strings.Join(strings.Fields(h.Exec("dig", append([]string{"@10.96.0.10"}, args...)...)), " ")
			},
		}
		for client, dig := range clients {
			for _, network := range []string{"+notcp", "+tcp"} {
				// An SRV record has priority, weight, port and target. For a headless Service, the port is the pod's.
				// 1.1.0 is the version of Kubernetes' DNS specification.
				for question, answer := range map[string]string{
					"web.default.svc.cluster.local A":              "10.96.7.7",
					"web.default.svc.cluster.local AAAA":           "",
					"_http._tcp.web.default.svc.cluster.local SRV": "0 100 80 web.default.svc.cluster.local.",
					"_sql._tcp.db.default.svc.cluster.local SRV":   "0 100 8080 db-0.db.default.svc.cluster.local.",
					reverse + " PTR":                               "db-0.db.default.svc.cluster.local.",
					"7.7.96.10.in-addr.arpa PTR":                   "web.default.svc.cluster.local.",
					"dns-version.cluster.local TXT":                `"1.1.0"`,
					"10-244-0-99.default.pod.cluster.local A":      "10.244.0.99",
					"site.default.svc.cluster.local A":             "www.example.com. 192.0.2.1",
					"www.example.com A":                            "192.0.2.1",
				} {
					want(client+" "+network+" "+question, dig(append(strings.Fields(question), "+short", network)...), answer)
				}
			}
			for question, status := range map[string]string{
				"web.default.svc.cluster.local AAAA": "status: NOERROR", "none.default.svc.cluster.local A": "status: NXDOMAIN",
				"ring.default.svc.cluster.local A": "status: SERVFAIL", "none.example.com A": "status: NXDOMAIN", "cluster.local AXFR": "Transfer failed",
			} {
				if got := dig(strings.Fields(question)...); !strings.Contains(got, status) {
					t.Errorf("%s: %s: %q", client, question, got)
				}
			}
			if got := dig("many.default.svc.cluster.local", "+notcp", "+ignore", "+noedns"); !strings.Contains(got, "flags: qr aa tc rd ra") {
				t.Errorf("%s: a large UDP response lacks the truncation flag: %q", client, got)
			}
		}
	})

	t.Run("with other resolvers", func(t *testing.T) {
		upstreamInUse := func() string { return runInPod("ask", "dig", "+short", "at.example.com") }
		want("before", upstreamInUse(), firstUpstream)
		h.SetResolvers(secondUpstream)
		if err := unix.Kill(h.PID(), unix.SIGHUP); err != nil {
			t.Fatal(err)
		}
		lab.Eventually(t, e2e.Timeout, "the new upstream is used", func() error {
			if got := upstreamInUse(); got != secondUpstream {
				return fmt.Errorf("%q", got)
			}
			return nil
		})
	})
	t.Run("across an agent restart", func(t *testing.T) {
		before := e2e.Identities([]corev1.Pod{*e2e.Pod(t, h, "ask"), *e2e.Pod(t, h, "db-0")})
		h.Kill() // with the option Restart, a new agent starts by itself
		if lo := h.Exec("ip", "-4", "addr", "show", "dev", "lo"); !strings.Contains(lo, "inet 10.96.0.10/32") {
			t.Errorf("the address has gone with the agent: %s", lo)
		}
		waitResolves()
		r := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return h.Dial(ctx, network, "10.96.0.10:53")
		}}
		addrs, err := r.LookupHost(e2e.RequestContext(t), "db-0.db.default.svc.cluster.local")
		if err != nil || !slices.Equal(addrs, []string{db}) {
			t.Errorf("a lookup from the host: %v, %v", addrs, err)
		}
		e2e.CheckUnchanged(t, "the agent was killed", before, e2e.Identities([]corev1.Pod{*e2e.Pod(t, h, "ask"), *e2e.Pod(t, h, "db-0")}))
	})
}
