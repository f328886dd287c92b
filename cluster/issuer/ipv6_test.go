//go:build integration

package issuer

import (
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/test/lab/acmetest"
)

// The test runs in a network namespace with only lo, so it has no route to the AAAA records. Before a CA validates a
// host, the self-check fetches the challenge itself. A missing IPv6 route is no problem, because the CA may have one.
// An address that refuses the request, or is internal to the cluster, is.
func TestSelfCheckWithAAAARecords(t *testing.T) {
	if flag.Arg(0) != "inside" {
		cmd := exec.Command("sh", "-c", `ip link set lo up && exec "$0" -test.run "^$1$" inside`, os.Args[0], t.Name())
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("the test failed in its network namespace: %v: %s", err, out)
		}
		return
	}
	web, err := net.Listen("tcp4", "127.0.0.1:80")
	if err != nil {
		t.Fatal(err)
	}
	defer web.Close()
	go func() {
		_ = http.Serve(web, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "value") }))
	}()
	dns := acmetest.StartDNS(t, acmetest.Loopback())
	// The zero Prefix stands for a range that is not configured, and contains no address.
	i := New(Options{AllowLoopback: true, ClusterRanges: []netip.Prefix{netip.MustParsePrefix("2001:db8:1::/56"), {}}})
	// The host's DNS records, the node's address, and a part of the expected problem.
	for n, c := range []struct{ records, node, problem string }{
		{"127.0.0.1 2001:db8::1", "127.0.0.1", ""},
		{"2001:db8::1", "127.0.0.1", ""},
		{"2001:db8::1", "127.0.0.2", "the ingress does not answer"},
		{"127.0.0.1 ::1", "127.0.0.1", "resolves to ::1"},
		{"127.0.0.1 2001:db8:1::7", "127.0.0.1", "which a CA cannot reach"},
	} {
		host := fmt.Sprintf("host%d.test", n)
		for record := range strings.FieldsSeq(c.records) {
			dns.SetAddress(host, netip.MustParseAddr(record))
		}
		challenges := []certificate.Challenge{{Host: host, Token: "token", Value: "value"}}
		problem := i.Check(t.Context(), certificate.ACME{Resolver: dns.Addr}, challenges, certificate.Cluster{Nodes: []netip.Addr{netip.MustParseAddr(c.node)}}).Problem
		if (problem == nil) != (c.problem == "") || problem != nil && !strings.Contains(problem.Message, c.problem) {
			t.Errorf("%+v: got %+v", c, problem)
		}
	}
}
