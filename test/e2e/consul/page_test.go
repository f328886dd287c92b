//go:build integration && long

package consul_test

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The tests in this file check docs/operate/consul.md, from which fromPage extracts commands. Consul is an
// optional way for nodes to discover each other. up and expectUp run "troupe up"; expectUp takes the exit code and
// a message.
func TestConsulStartsWithTheDocumentedCommand(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t)
	h := c.Host("m1")
	local := strings.NewReplacer("10.0.0.9", h.Addr.String(), "/var/lib/consul", t.TempDir())
	args := strings.Fields(local.Replace(fromPage(t, `ExecStart=\S+ (.*)`)))
	consul := h.Command(t.Context(), lab.ConsulProgram(t), append(args, "-hcl=disable_update_check = true")...)
	if err := consul.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = consul.Wait() }) // the context has killed it
	url, want := local.Replace(fromPage(t, `curl (\S+)`)), local.Replace(fromPage(t, "The response is `(.*)`"))
	lab.Eventually(t, e2e.Timeout, "Consul has a leader", func() error {
		if got, err := e2e.Get(h, url); strings.TrimSpace(got) != want {
			return fmt.Errorf("got %s, %v; want %s", got, err, want)
		}
		return nil
	})
	up(t, h, strings.Fields(local.Replace(fromPage(t, `troupe up --detach (.*)# the first server`)))...)
}

// newFixture starts Consul with TLS and ACLs, for a cluster named "lab". f.policy has the page's two ACL rules, one on
// each line, and replaceToken gives all nodes a token with other rules. waitForReports waits until the diagnostics name
// a cause, or none if it is empty (fixture_test.go). Without --join, "troupe up" tries to create the cluster.
func TestJoiningWithConsul(t *testing.T) {
	t.Parallel()
	f := newFixture(t, e2e.NewCluster(t))
	server, worker, other := f.hostWithConsul("m1"), f.Host("w1"), f.hostWithConsul("w2")
	up(t, server)
	// WaitForMembers waits until exactly the given hosts have a passing registration in Consul.
	f.consul.WaitForMembers(t, server)

	t.Log("each rule of the policy is needed")
	token := server.JoinToken("node")
	for rule := range strings.Lines(f.policy) {
		f.replaceToken(t, rule)
		expectUp(t, other, 1, "denied by Consul ACLs")
		expectUp(t, other, 1, "denied by Consul ACLs", "--join", token)
		f.waitForReports(t, server, "denied by Consul ACLs", server)
	}
	f.replaceToken(t, f.policy)
	f.waitForReports(t, server, "", server)
	f.consul.WaitForMembers(t, server)
	expectUp(t, other, 1, "read the Consul token", "--join", token, "--consul-token", f.tokenFile+".missing")

	t.Log("unrelated checks hide no node")
	for _, status := range []string{"warning", "critical"} {
		f.put(t, "/v1/agent/check/register", map[string]string{"Name": "disk", "TTL": "1h", "Status": status})
		f.consul.WaitForMembers(t) // Consul's own filter hides them
		expectUp(t, other, 1, "cluster lab already exists")
	}

	t.Log("the printed commands have the flags and no secret")
	printed, help, _ := server.TryTroupe("", "token", "create", "--role", "node")
	for _, pattern := range []string{`\| sh -s -- (.*)`, `"troupe up --detach (.*) --join TOKEN"`} {
		words := worker.Exec("sh", "-c", `printf '%s\n' `+submatch(t, pattern, help))
		if !slices.Equal(strings.Split(strings.TrimSpace(words), "\n"), f.flags()) || strings.Contains(help, f.secret) {
			t.Fatalf("want the flags %q and no ACL token:\n%s", f.flags(), help)
		}
	}
	up(t, worker, append(f.flags(), "--join", strings.TrimSpace(printed))...)
	f.put(t, "/v1/agent/check/deregister/disk", nil)

	t.Log("a join with a mistyped cluster name can be corrected")
	f.replaceToken(t, f.policy+` service "troupe-lob" { policy = "write" }`)
	expectUp(t, other, 1, "belongs to cluster lab; use that name", "--join", token, "--cluster", "lob")
	up(t, other, "--join", token)
	f.consul.WaitForMembers(t, server, worker, other)
}

// Registrations contain no secrets, and entries with wrong addresses do not disconnect the nodes.
func TestConsulHoldsOnlyAddressHints(t *testing.T) {
	t.Parallel()
	f := newFixture(t, e2e.NewCluster(t))
	server, worker := f.hostWithConsul("m1"), f.hostWithConsul("w1")
	up(t, server)
	up(t, worker, "--join", server.JoinToken("node"))
	f.consul.WaitForMembers(t, server, worker)

	// The policy allows no other writes than these registrations.
	var entries []struct{ ServiceMeta map[string]string }
	if err := f.consul.Call(http.MethodGet, "/v1/catalog/service/"+service, nil, &entries); err != nil {
		t.Fatal(err)
	}
	keys := strings.Fields("troupe-cluster troupe-life troupe-machine troupe-node troupe-outside troupe-roles troupe-tls troupe-version")
	// No agent listens at the switch's own address. members.json is where an agent saves the addresses that it learns.
	wrong := f.Net.Addr().String()
	for i, e := range entries {
		if got := slices.Sorted(maps.Keys(e.ServiceMeta)); !slices.Equal(got, keys) {
			t.Errorf("a registration has the keys %v, want %v", got, keys)
		}
		e.ServiceMeta["troupe-tls"] = fmt.Sprintf("%s:%d", wrong, 100+i)
		f.put(t, "/v1/agent/service/register", map[string]any{"ID": fmt.Sprint("wrong-", i), "Name": service, "Address": wrong, "Port": 200 + i, "Meta": e.ServiceMeta})
	}
	for _, h := range []*lab.Host{server, worker} {
		lab.Eventually(t, e2e.Timeout, h.Name+" has received the wrong entry", func() error {
			return h.Command(t.Context(), "grep", "-qF", wrong+":", h.Data+"/members.json").Run()
		})
	}
	runPod(t, server, worker, "despite-wrong-entries")
}

// The three nodes get their Consul settings from flags, from the configuration file and from Consul's environment
// variables. The canary pods must not restart.
func TestAddingAndRemovingConsul(t *testing.T) {
	t.Parallel()
	f := newFixture(t, e2e.NewCluster(t))
	server, byFile, byEnv := f.Host("m1"), f.Host("w1"), f.Host("w2")
	up(t, server, "--cluster", lab.ClusterName)
	server.LoadImages("troupe-test")
	checkCanary := e2e.StartCanary(t, server)

	t.Log("a node joins although Consul lists no server")
	byFile.Options.Settings += fmt.Sprintf("\ncluster: %s\nconsul: %s\nconsulToken: %q\nconsulCA: %s\nconsulCert: %s\nconsulKey: %s\nconsulServerName: %s\n",
		lab.ClusterName, f.consul.URL, f.tokenFile, f.consul.CA, f.consul.Cert, f.consul.Key, lab.ConsulServerName)
	up(t, byFile, "--join", server.JoinToken("node"))
	f.consul.WaitForMembers(t, byFile)

	expectUp(t, server, 0, "certificate", append(f.flags(), "--consul-server-name", "wrong.test")...)
	up(t, server, f.flags()...)
	byEnv.Options.Env = []string{
		"CONSUL_HTTP_ADDR=" + f.consul.Address, "CONSUL_HTTP_SSL=true", "CONSUL_HTTP_SSL_VERIFY=false", "CONSUL_HTTP_TOKEN=" + f.secret,
		"CONSUL_CLIENT_CERT=" + f.consul.Cert, "CONSUL_CLIENT_KEY=" + f.consul.Key,
	}
	up(t, byEnv, "--cluster", lab.ClusterName, "--join", server.JoinToken("node"))
	f.consul.WaitForMembers(t, server, byFile, byEnv)
	f.waitForReports(t, server, "", server, byFile, byEnv)

	up(t, server, "--consul=")
	up(t, byEnv, "--consul=", "--cluster=")
	f.consul.WaitForMembers(t, byFile)
	runPod(t, server, byFile, "mixed")
	checkCanary(t)
}

func TestClusterWorksWhileConsulIsDown(t *testing.T) {
	t.Parallel()
	f := newFixture(t, e2e.NewDetectingCluster(t, "silence: 20s"))
	server, worker := f.hostWithConsul("m1"), f.hostWithConsul("w1")
	up(t, server)
	f.consul.Kill()
	f.waitForReports(t, server, "connection refused", server)

	const warning = "Warning: check discovery: the agent cannot use Consul"
	expectUp(t, worker, 1, "only if Consul confirms that the name is unused")
	expectUp(t, worker, 0, warning, "--join", server.JoinToken("node"))
	runPod(t, server, worker, "during-the-outage")
	worker.Kill()
	e2e.WaitOutput(t, server, "NotReady", "get", "node", worker.Name)
	server.End()
	expectUp(t, server, 0, warning)
	expectUp(t, worker, 0, warning)
	f.waitForReports(t, server, "connection refused", server, worker)

	t.Log("Consul returns without data, and the running agents read a new CA, certificate and token")
	f.consul.Wipe()
	f.consul.IssueCertificates(t)
	f.consul.Start()
	f.replaceToken(t, f.policy)
	f.consul.WaitForMembers(t, server, worker)
	f.waitForReports(t, server, "", server, worker)
}

// All servers move together, so the addresses that nodes have saved, and those in an older join token, are
// useless.
func TestConsulFindsServersAtNewAddresses(t *testing.T) {
	t.Parallel()
	f := newFixture(t, e2e.NewCluster(t))
	servers := []*lab.Host{f.hostWithConsul("m1"), f.hostWithConsul("m2"), f.hostWithConsul("m3")}
	moved, stayed, late := f.hostWithConsul("w1"), f.hostWithConsul("w2"), f.hostWithConsul("w3")
	up(t, servers[0])
	for _, h := range servers[1:] {
		up(t, h, "--join", servers[0].JoinToken("server"))
	}
	up(t, moved, "--join", servers[0].JoinToken("node"))
	up(t, stayed, "--join", servers[0].JoinToken("node"))
	outdated := servers[0].JoinToken("node")

	moving := append(slices.Clone(servers), moved)
	for _, h := range moving {
		h.Kill()
		f.Net.Move(h)
	}
	var starting sync.WaitGroup
	for _, h := range moving {
		starting.Go(func() {
			if out, stderr, code := h.TryUp(); code != 0 {
				t.Errorf("up on %s at its new address: exit code %d:\n%s%s", h.Name, code, out, stderr)
			}
		})
	}
	starting.Wait()
	up(t, late, "--join", outdated)
	f.consul.WaitForMembers(t, append(moving, stayed, late)...)
	for i, h := range []*lab.Host{moved, stayed, late} {
		runPod(t, servers[i], h, "on-"+h.Name)
	}
}
