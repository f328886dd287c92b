//go:build integration && long

package faults_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// fencedPod must never run twice: its node kills it when the node's lease from the leader expires.
const fencedPod = `
apiVersion: v1
kind: Pod
metadata: {name: fenced, annotations: {troupe.sh/at-most-once: "true"}}
spec:
  nodeName: m4
  terminationGracePeriodSeconds: 0
  tolerations: [{operator: Exists}]
  containers: [{name: c, image: busybox, imagePullPolicy: Never, command: [sleep, "86400"]}]
`

// identities is a cluster of three servers and a worker whose nodes are cloned, moved and rolled back. A clone is
// a second host with a copy of a node's keys and state, as from a VM image. Only one of the two may be a member,
// or a server could vote twice. The founder is the first server.
type identities struct {
	*lab.Cluster
	t      *testing.T
	early  string // the founder's disk before any node joined
	writes []string
	meshed bool
}

func TestIdentityWithTokens(t *testing.T) {
	t.Parallel()
	c := startIdentities(t, e2e.NewCluster(t))
	c.refusesClones()
	c.rebuildsARolledBackFounder()
	c.fencesAPartitionedWorker()
	c.fencesAPartitionedLeader()
	c.survivesNewAddresses()
	c.movesWithoutAMajorityOnlyIfForced()
}

func TestIdentityWithConsul(t *testing.T) {
	t.Parallel()
	c := startIdentities(t, e2e.NewCluster(t).WithConsul())
	c.refusesClones()
	c.fencesAPartitionedLeader()
	c.survivesNewAddresses()
	c.recoversBesideAQuorumOnlyIfForced()
}

func TestIdentityWithWireGuard(t *testing.T) {
	t.Parallel()
	c := startIdentities(t, e2e.NewCluster(t))
	c.setWireGuard("on")
	c.refusesClones()
	c.holdsBackACloneInAMinority()
	c.fencesAPartitionedWorker()
	c.fencesAPartitionedLeader()
	c.survivesNewAddresses()
	c.movesWithoutAMajorityOnlyIfForced()
	c.setWireGuard("off")
	c.setWireGuard("on") // now every node has recorded a move in its address-claim annotation
}

func TestIdentityWithConsulAndWireGuard(t *testing.T) {
	t.Parallel()
	c := startIdentities(t, e2e.NewCluster(t).WithConsul())
	c.setWireGuard("on")
	c.refusesClones()
	c.survivesNewAddresses()
}

func (c *identities) setWireGuard(state string) {
	c.Hosts[0].Troupe("wireguard", state)
	c.meshed = state == "on"
	c.waitHealthy("turning WireGuard " + state)
}

func startIdentities(t *testing.T, cluster *lab.Cluster) *identities {
	c := &identities{Cluster: cluster, t: t}
	c.Start(1, 0) // one server and no workers
	for i, role := range []string{"server", "server", "node"} {
		token := c.Hosts[0].JoinToken(role)
		if i == 0 {
			lab.Eventually(t, e2e.Timeout, "the founder has restarted as a server", func() error {
				_, err := os.Stat(filepath.Join(c.Hosts[0].Data, "pki", "servers.json"))
				return err
			})
			c.Hosts[0].Up()
			c.early = c.copyState(c.Hosts[0])
		}
		h := c.Host(fmt.Sprint("m", i+2))
		if out, stderr, code := h.TryUp("--join", token); code != 0 {
			t.Fatalf("%s does not join: %s%s", h.Name, out, stderr)
		}
		c.Hosts = append(c.Hosts, h)
	}
	c.waitHealthy("the start")
	return c
}

// copyState copies a node's keys and state to a new directory, as a disk snapshot would.
func (c *identities) copyState(h *lab.Host) string {
	dir := c.t.TempDir()
	h.Freeze()
	defer h.Thaw()
	lab.CopyIdentity(c.t, h.Data, dir)
	return dir
}

func (c *identities) clone(h *lab.Host) *lab.Host {
	clone := c.Host(h.Name)
	lab.CopyIdentity(c.t, c.copyState(h), clone.Data)
	return clone
}

// waitHealthy waits until all nodes are at their hosts' addresses, and checks that the servers have all writes.
func (c *identities) waitHealthy(after string) {
	c.t.Helper()
	lab.Eventually(c.t, e2e.Timeout, "all nodes are members after "+after, func() error {
		members := lab.MembersOf(c.t, c.Hosts[0]).Members
		for i, h := range c.Hosts {
			if c.meshed {
				announced, _, _ := c.Hosts[0].TryTroupe("", "get", "node", h.Name, "-o", `jsonpath={.metadata.annotations.troupe\.sh/wireguard}`)
				if !strings.Contains(announced, h.Addr.String()+":") {
					return fmt.Errorf("%s is not at %s: %s", h.Name, h.Addr, announced)
				}
			} else if i >= len(members) || !strings.HasPrefix(members[i].Address, h.Addr.String()+":") {
				return fmt.Errorf("%s is not at %s: %+v", h.Name, h.Addr, members)
			}
		}
		return c.Voters(c.Hosts[0], 3)
	})
	for _, h := range c.Hosts[:3] {
		c.write(h)
	}
	for _, h := range c.Hosts[:3] {
		lab.Eventually(c.t, e2e.Timeout, h.Name+" has all writes after "+after, func() error {
			return troupeError(h.TryTroupe("", append([]string{"get"}, c.writes...)...))
		})
	}
	c.t.Log("healthy after", after)
}

func (c *identities) write(h *lab.Host) {
	c.t.Helper()
	lab.Eventually(c.t, e2e.Timeout, h.Name+" accepts a write", func() error {
		out, stderr, code := h.TryTroupe("apiVersion: v1\nkind: ConfigMap\nmetadata: {generateName: write-}", "create", "-f", "-", "-o", "name")
		c.writes = append(c.writes, strings.Fields(out)...)
		return troupeError(out, stderr, code)
	})
}

func troupeError(out, stderr string, code int) error {
	if code != 0 {
		return fmt.Errorf("exit code %d: %s%s", code, out, stderr)
	}
	return nil
}

func (c *identities) waitLog(h *lab.Host, text string) {
	c.t.Helper()
	lab.Eventually(c.t, e2e.Timeout, h.Name+" logs "+text, func() error {
		log, err := os.ReadFile(filepath.Join(h.Data, "trouped.log"))
		if err == nil && !strings.Contains(string(log), text) {
			err = fmt.Errorf("the log ends with: %s", log[max(0, len(log)-2000):])
		}
		return err
	})
}

func runningAt(h *lab.Host) string {
	return fmt.Sprintf("node %s is already running at %s:", h.Name, h.Addr)
}

func withHostDirs(h *lab.Host, args ...string) []string {
	return append(args, "--data-dir", h.Data, "--run-dir", h.Run)
}

// refusesClones starts clones of the third server and of the worker while their originals are running.
func (c *identities) refusesClones() {
	for _, original := range c.Hosts[2:] {
		clone, pid := c.clone(original), original.PID()
		c.Net.Drop(clone, original) // only the servers see the original
		if out, stderr, code := clone.TryUp(); code == 0 || !strings.Contains(stderr, runningAt(original)) {
			c.t.Fatalf("the clone of %s: exit code %d: %s%s", original.Name, code, out, stderr)
		}
		if original.PID() != pid {
			c.t.Errorf("the agent of %s has restarted", original.Name)
		}
		clone.Down("--purge", "--keep-volumes") // as advised
	}
	c.Net.Heal()
	c.waitHealthy("refusing clones")
	if events := c.Hosts[0].Troupe("get", "events"); !strings.Contains(events, "DuplicateNode") {
		c.t.Errorf("no event reports the clones:\n%s", events)
	}
}

// isolate drops the packets between h and the other hosts.
func (c *identities) isolate(h *lab.Host, others ...*lab.Host) {
	for _, other := range others {
		c.Net.Drop(h, other)
		c.Net.Drop(other, h)
	}
}

// The clone's vote would give the isolated server a quorum.
func (c *identities) holdsBackACloneInAMinority() {
	isolated, other, original := c.Hosts[0], c.Hosts[1], c.Hosts[2]
	clone, pid := c.clone(original), original.PID()
	c.isolate(isolated, c.Hosts[1:]...)
	c.isolate(clone, c.Hosts[1:]...)
	clone.TryUp("--wait=1s") // the agent keeps waiting
	c.waitLog(clone, "these do not respond: "+other.Name)
	c.write(other)
	if _, _, code := isolated.TryTroupe("", "create", "configmap", "minority", "--request-timeout=10s"); code == 0 {
		c.t.Error("both sides of the partition accept writes")
	}
	c.Net.Heal()
	c.waitLog(clone, runningAt(original))
	if links := clone.Exec("ip", "link"); strings.Contains(links, "troupe.wg") {
		c.t.Errorf("the refused clone still uses the WireGuard key:\n%s", links)
	}
	c.waitHealthy("a clone started in a minority")
	if original.PID() != pid {
		c.t.Errorf("the agent of %s has restarted", original.Name)
	}
}

// fencesAPartitionedWorker lets a clone replace an unreachable worker. The original must stop its at-most-once pod
// before the clone starts it, and can return once the clone is down.
func (c *identities) fencesAPartitionedWorker() {
	original := c.Hosts[3]
	original.LoadImages("busybox")
	c.Hosts[0].TroupeIn(fencedPod, "apply", "-f", "-")
	e2e.WaitPod(c.t, c.Hosts[0], "fenced", "is ready", e2e.IsReady)
	clone := c.clone(original)
	c.isolate(original, append(slices.Clone(c.Hosts[:3]), clone)...)
	clone.Up()
	c.Net.Heal() // the original tries to renew its lease
	clone.LoadImages("busybox")
	lab.Eventually(c.t, e2e.Timeout, "the clone runs the pod", func() error {
		if len(e2e.Tasks(clone)) == 0 {
			return os.ErrNotExist
		}
		return nil
	})
	if tasks := e2e.Tasks(original); len(tasks) > 0 {
		c.t.Errorf("the at-most-once pod runs on the original too: %v", tasks)
	}
	c.waitLog(original, runningAt(clone))
	c.waitLog(original, "took over its identity from this host")
	clone.Down()
	original.Up()
	c.Hosts[0].Troupe("delete", "pod", "fenced")
	c.waitHealthy("returning to the original worker")
}

// fencesAPartitionedLeader lets a clone replace an unreachable leader, which must not form a second quorum when it
// returns.
func (c *identities) fencesAPartitionedLeader() {
	original := c.Leader(c.Hosts[0])
	clone := c.clone(original)
	c.write(original) // which the clone lacks
	c.Hosts[slices.Index(c.Hosts, original)] = clone
	c.isolate(original, c.Hosts...)
	clone.Up()
	c.waitHealthy("a clone replaced the leader")

	// Each copy would now have a quorum with one of the other servers.
	others := slices.DeleteFunc(slices.Clone(c.Hosts[:3]), func(h *lab.Host) bool { return h == clone })
	original.Freeze()
	c.Net.Heal()
	c.isolate(original, clone, others[0], c.Hosts[3])
	c.isolate(others[1], clone, others[0])
	original.Thaw()
	c.write(clone)
	c.waitLog(original, "these do not respond: "+others[0].Name)
	if _, _, code := others[1].TryTroupe("", "create", "configmap", "split", "--request-timeout=3s"); code == 0 {
		c.t.Error("both sides of the partition accept writes")
	}
	c.Net.Heal()
	c.waitLog(original, runningAt(clone))
	c.waitHealthy("the original leader was refused")
}

// refuseRecovery checks that "troupe recover" refuses while the other servers have quorum, and returns its advice. That
// command makes one server the whole control plane, which would split a working cluster.
func (c *identities) refuseRecovery(h *lab.Host) []option {
	c.t.Helper()
	out, stderr, code := h.TryTroupe("", withHostDirs(h, "recover")...)
	if code == 0 || !strings.Contains(stderr, "have a quorum") {
		c.t.Fatalf("recover beside a quorum: exit code %d: %s%s", code, out, stderr)
	}
	return parseAdvice(stderr)
}

// rebuildsARolledBackFounder resets the first server to when it was the only one. It must rejoin the others, and
// not lead a cluster of its own.
func (c *identities) rebuildsARolledBackFounder() {
	founder := c.Hosts[0]
	rollBack := func() {
		founder.Kill()
		lab.CopyIdentity(c.t, c.early, founder.Data)
		c.write(c.Hosts[1])
	}
	rollBack()
	founder.Up()
	c.waitHealthy("starting a rolled-back founder")

	founder.Up() // waits for the restarted agent
	rollBack()
	// Run the first command that the refusal advises. The journal is the server's Raft datastore.
	founder.Exec("sh", "-ec", c.refuseRecovery(founder)[0].commands[0])
	if out, stderr, _ := founder.TryTroupe("", withHostDirs(founder, "doctor")...); !strings.Contains(out+stderr, "rebuilds the journal from the leader") {
		c.t.Errorf("doctor does not advise a rebuild: %s%s", out, stderr)
	}
	founder.Up()
	c.waitHealthy("following the advice of recover")
}

// survivesNewAddresses moves all nodes together. Without Consul, each needs "troupe reconnect" to find a server.
func (c *identities) survivesNewAddresses() {
	for _, h := range c.Hosts {
		h.Kill()
		c.Net.Move(h)
	}
	var starting sync.WaitGroup
	defer starting.Wait()
	for _, h := range c.Hosts {
		starting.Go(func() {
			if err := troupeError(h.TryUp()); err != nil {
				c.t.Errorf("%s at its new address: %v", h.Name, err)
			}
		})
	}
	if c.Consul == nil {
		for _, h := range c.Hosts[1:] {
			// WireGuard can follow the peers that moved first, so that the node needs no advice.
			if !c.meshed {
				c.waitLog(h, "troupe reconnect SERVER-IP")
			}
			h.Troupe(withHostDirs(h, "reconnect", c.Hosts[0].Addr.String())...)
		}
	}
	starting.Wait()
	c.waitHealthy("all addresses changed")
}

// movesWithoutAMajorityOnlyIfForced moves a server while another is down. It could be a clone, so it waits for the
// others' confirmation until an administrator overrides that.
func (c *identities) movesWithoutAMajorityOnlyIfForced() {
	moved, down := c.Hosts[1], c.Hosts[2]
	down.Kill()
	moved.Kill()
	c.Net.Move(moved)
	must.Succeed(c.t, os.Remove(filepath.Join(moved.Data, "trouped.log")))
	moved.TryUp("--wait=1s") // the agent keeps waiting
	c.waitLog(moved, "these do not respond: "+down.Name)
	moved.Down()
	moved.Troupe(withHostDirs(moved, "reconnect", "--force")...)
	moved.Up()
	c.write(moved)
	down.Up()
	c.waitHealthy("a forced move")
}

func (c *identities) recoversBesideAQuorumOnlyIfForced() {
	h := c.Leader(c.Hosts[0])
	h.Kill()
	c.refuseRecovery(h)
	h.Troupe(withHostDirs(h, "recover", "--force")...)
}
