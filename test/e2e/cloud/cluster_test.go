//go:build integration && long

package cloud_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// addNode starts a node. The first one founds the cluster.
func addNode(c *lab.Cluster, name, role string, flags ...string) *lab.Host {
	h := c.Host(name)
	if len(c.Hosts) > 0 {
		c.Invite(h, role)
	}
	c.Hosts = append(c.Hosts, h)
	h.Options.Flags = append(h.Options.Flags, flags...)
	h.Up()
	return h
}

// restart starts the agent again, after removing that many of its last flags and appending flags.
func restart(h *lab.Host, dropped int, flags ...string) {
	h.End()
	h.Options.Flags = slices.Concat(h.Options.Flags[:len(h.Options.Flags)-dropped], flags)
	h.Up()
}

// guidePolicy returns the admission policy of the guide, for the fake cloud.
func guidePolicy(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile(repo.Path("docs/operate/clouds.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, policy, _ := strings.Cut(string(page), "```yaml\n")
	policy, _, _ = strings.Cut(policy, "```")
	return strings.ReplaceAll(policy, "aws://", "fake://")
}

// A cloud controller manager deletes an unreachable Node for which it finds no instance. The guide's admission policy
// must protect "home", which is outside the cloud. identityPath prints "PROVIDER-ID ZONE [TAINTS]". The fake cloud
// (main_test.go) gives each instance the provider ID fake://NAME and the zone north-1. It gives each load balancer
// balancerIP, and logs its hosts.
func TestNodesOutsideTheCloud(t *testing.T) {
	t.Parallel()
	c, instances := e2e.NewCluster(t), cloud(t.TempDir())
	c.Settings = "failure: {silence: 15s, election: 2s}"
	shared := c.Containerd
	c.Containerd = nil // for the controller's hostNetwork pod
	server := addNode(c, "server", "", "--cloud-provider=external", "--load-balancer=false")
	c.Containerd = shared
	server.LoadImages("troupe-test")
	instances.addInstance(t, "server", internalIP(server.Addr), externalIP("203.0.113.1"))
	server.TroupeIn(guidePolicy(t), "apply", "-f", "-")
	instances.startController(t, server, false) // without the route controller
	waitGet(t, server, "node/server", identityPath, "fake://server north-1 []")

	home := addNode(c, "home", "node", "--node-label=node.kubernetes.io/exclude-from-external-load-balancers=true")
	vm := c.Host("vm")
	c.Invite(vm, "node")
	instances.addInstance(t, "vm", internalIP(vm.Addr), externalIP("203.0.113.2"))
	vm.Options.Flags = append(vm.Options.Flags, "--cloud-provider=external")
	vm.Up()
	waitGet(t, server, "node/vm", identityPath, "fake://vm north-1 []")
	waitGet(t, server, "node/vm", addresses, fmt.Sprintf("InternalIP=%s ExternalIP=203.0.113.2 Hostname=vm", vm.Addr))
	waitGet(t, server, "node/home", identityPath, "[]")

	exposeWeb(server)
	waitGet(t, server, "service/web", "{.status.loadBalancer.ingress[*].ip}", balancerIP)
	for line := range strings.Lines(controllerLog(server)) {
		if strings.HasPrefix(line, "balancer hosts:") && line != "balancer hosts: [server vm]\n" {
			t.Errorf("got %q, want only server and vm behind the load balancer", line)
		}
	}
	e2e.WaitHTTP(t, home, "http://"+vm.Addr.String()+":"+server.Troupe("get", "service/web", "-o", "jsonpath={.spec.ports[0].nodePort}"))

	// Both workers go down. Only the one whose instance is gone is deleted.
	before := server.Troupe("get", "node/home", "-o", "jsonpath={.metadata.uid}")
	denials := strings.Count(controllerLog(server), "only an administrator can delete it")
	home.End()
	vm.End()
	if err := os.Remove(filepath.Join(string(instances), "vm")); err != nil {
		t.Fatal(err)
	}
	waitGet(t, server, "nodes", "{.items[*].metadata.name}", "home server")
	lab.Eventually(t, e2e.Timeout, "the policy denies the deletion", func() error {
		if got := strings.Count(controllerLog(server), "only an administrator can delete it"); got == denials {
			return fmt.Errorf("still %d denials", got)
		}
		return nil
	})
	home.Up()
	waitGet(t, server, "node/home", "{.metadata.uid} [{.spec.taints[*].key}]", before+" []")

	// The node moves into the cloud, as the guide describes for existing nodes.
	instances.addInstance(t, "home", internalIP(home.Addr), externalIP("203.0.113.3"))
	restart(home, 0, "--cloud-provider=external")
	waitWhy(t, server, "node/home", "troupe taint nodes home")
	server.Troupe("taint", "nodes", "home", "node.cloudprovider.kubernetes.io/uninitialized=true:NoSchedule")
	waitGet(t, server, "node/home", identityPath, "fake://home north-1 []")
	waitGet(t, server, "node/home", addresses, fmt.Sprintf("InternalIP=%s ExternalIP=203.0.113.3 Hostname=home", home.Addr))
}

// The flags for labels, taints, external IP and provider ID work on the first server, a joining server and a
// worker.
func TestNodeSettingsInEveryRole(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t, "--cluster="+lab.ClusterName) // so that the first node is a cluster's founder from its start
	settings := func(i int) []string {
		return []string{
			fmt.Sprint("--node-label=topology.kubernetes.io/zone=z", i), fmt.Sprintf("--node-taint=t%d:PreferNoSchedule", i),
			fmt.Sprint("--node-external-ip=203.0.113.", i), fmt.Sprint("--provider-id=fake://", i),
		}
	}
	founder := addNode(c, "founder", "", settings(1)...)
	addNode(c, "server", "server", settings(2)...)
	worker := c.Host("worker")
	c.Invite(worker, "node")
	// As with kubelet, a node cannot set its own role label. The taint lacks an effect, and the file does not exist.
	for _, invalid := range [][]string{
		{"--node-label=node-role.kubernetes.io/worker="},
		{"--node-taint=gpu"},
		{"--image-credential-provider-config=" + filepath.Join(worker.Dir, "missing"), "--image-credential-provider-bin-dir=" + worker.Dir},
	} {
		flag, _, _ := strings.Cut(invalid[0], "=")
		if out, stderr, code := worker.TryUp(invalid...); code == 0 || !strings.Contains(out+stderr, flag) {
			t.Fatalf("%s: exit code %d: %s%s", invalid, code, out, stderr)
		}
	}
	// The worker starts without the fourth flag, --provider-id.
	worker.Options.Flags = append(worker.Options.Flags, settings(3)[:3]...)
	worker.Up() // with the same token
	for i, h := range append(c.Hosts, worker) {
		want := fmt.Sprintf("fake://%d z%[1]d [t%[1]d]", i+1)
		waitGet(t, founder, "node/"+h.Name, identityPath, strings.TrimPrefix(want, "fake://3 "))
		waitGet(t, founder, "node/"+h.Name, addresses, fmt.Sprintf("InternalIP=%s ExternalIP=203.0.113.%d Hostname=%s", h.Addr, i+1, h.Name))
	}

	// A cloud translates the external address, so clients' packets arrive at the internal one.
	founder.LoadImages("troupe-test")
	exposeWeb(founder)
	waitGet(t, founder, "service/web", "{.status.loadBalancer.ingress[*].ip}", "203.0.113.1 203.0.113.2 203.0.113.3")
	e2e.WaitHTTP(t, founder, "http://"+worker.Addr.String())

	// A restart applies the new label and address, and the first provider ID. Taints apply only at registration.
	restart(worker, 3, settings(4)...)
	waitGet(t, founder, "node/worker", identityPath, "fake://4 z4 [t3]")
	waitGet(t, founder, "node/worker", addresses, fmt.Sprintf("InternalIP=%s ExternalIP=203.0.113.4 Hostname=worker", worker.Addr))
	// A provider ID cannot change once it is set. Without their flags, the external IP is removed, but the label stays.
	restart(worker, 4, "--provider-id=fake://5")
	waitGet(t, founder, "node/worker", addresses, fmt.Sprintf("InternalIP=%s Hostname=worker", worker.Addr))
	waitGet(t, founder, "node/worker", identityPath, "fake://4 z4 [t3]")
	waitWhy(t, founder, "node/worker", "--provider-id fake://5 is ignored")
}
