//go:build integration && long

package faults_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestPartialFailures runs one at-most-once pod on each of three servers and a worker. Such a pod is killed when
// its node's lease from the leader ends. Each subtest breaks only a part of a node, such as one port or its disk,
// and checks the node's Ready reason and that the other nodes' containers keep running. The last argument of
// awaitNode is whether the lease must have ended.
func TestPartialFailures(t *testing.T) {
	t.Parallel()
	s := &system{t: t, acked: map[string]bool{}, cluster: e2e.NewDetectingCluster(t, "silence: 10s, notReady: 10s")}
	s.cluster.Containerd = nil
	for i := range 4 {
		s.add(i < 3) // three servers, and then the worker
	}
	first, worker := s.nodes[0], s.nodes[3]
	// workload has a DaemonSet. verify checks that all servers have every acknowledged write. The last arguments of
	// checkContainers are the nodes whose containers may have restarted (system_test.go).
	first.TroupeIn(strings.Replace(workload, "metadata: {labels:", `metadata: {annotations: {troupe.sh/at-most-once: "true"}, labels:`, 1), "apply", "-f", "-")
	s.uid = first.Troupe("get", "namespace", "kube-system", "-o", "jsonpath={.metadata.uid}")
	credential := first.Troupe("kubeconfig")
	s.verify("the start")

	run := func(name string, fault func(t *testing.T, leader, follower *node)) {
		passed := t.Run(name, func(t *testing.T) {
			defer func(parent *testing.T) { s.t = parent }(s.t)
			s.t = t
			leader := s.cluster.For(t).Leader(first.Host)
			at := slices.IndexFunc(s.nodes, func(n *node) bool { return n.Name == leader.Name })
			fault(t, s.nodes[at], s.nodes[(at+1)%3])
			for _, n := range s.nodes {
				s.awaitNode(first, n, "KubeletReady", false)
			}
			s.verify(name)
		})
		if !passed {
			t.FailNow()
		}
	}

	// A leader that exchanges no heartbeats must hand over the leadership, and is then the only node that fails.
	for hook, reason := range map[string]string{"input": liveness.UnreachableFromLeader, "output": "NodeStatusUnknown"} {
		run("the leader drops heartbeats on "+hook, func(t *testing.T, leader, follower *node) {
			before := s.containers()
			restore := dropHeartbeats(leader, hook)
			s.awaitNode(follower, leader, reason, true)
			if out := follower.Troupe("get", "events", "-A", "--field-selector", "reason=LeaderIsolated"); !strings.Contains(out, "node/"+leader.Name) {
				t.Errorf("no event names the former leader: %s", out)
			}
			restore()
			s.checkContainers("the transfer", before, leader)
		})
	}

	run("the leader's disk stalls", func(t *testing.T, leader, follower *node) {
		before := s.containers()
		resume := leader.disk.Stall(t)
		began := time.Now()
		lab.Eventually(t, e2e.Timeout, "writes resume", func() error { return s.write(t.Context(), follower) })
		t.Logf("writes resumed after %s", time.Since(began))
		s.awaitNode(follower, leader, liveness.DataDirectoryStalled, false)
		s.checkWhy(follower, leader, "data directory have stalled")
		resume()
		s.checkContainers("the stall", before)
	})

	// A stall counts as a failure after four times notReady, which is 40 s here.
	run("a worker's disk stalls for long", func(t *testing.T, leader, _ *node) {
		before := s.containers()
		resume := worker.disk.Stall(t)
		s.awaitNode(leader, worker, liveness.DataDirectoryFailed, true)
		awaitKilled(t, before[worker])
		resume()
		s.checkContainers("the stall", before, worker)
	})

	run("all disks stall", func(t *testing.T, leader, _ *node) {
		before := s.containers()
		var resumes []func()
		for _, n := range s.nodes {
			resumes = append(resumes, n.disk.Stall(t))
		}
		for range 3 { // each times out, and together they outlast a lease
			if s.write(t.Context(), leader) == nil {
				t.Error("a write succeeded without a disk")
			}
		}
		for _, resume := range resumes {
			resume()
		}
		s.checkContainers("the stall", before)
	})

	// Port 7420 carries the API and Raft, and 7421 the heartbeats. The follower loses only replication, so it keeps its
	// lease.
	run("inbound connections are dropped", func(t *testing.T, leader, follower *node) {
		for n, ports := range map[*node]string{worker: "7420-7421", follower: "7420"} {
			n.Exec("nft", "add table ip deny; add chain ip deny in { type filter hook input priority 0; }; add rule ip deny in tcp dport "+ports+" drop")
			defer n.Exec("nft", "delete table ip deny")
		}
		s.awaitNode(leader, worker, liveness.UnreachableFromLeader, true)
		s.checkWhy(leader, worker, "cannot connect to it")
		s.awaitNode(leader, follower, liveness.ReplicaStale, false)
		s.checkWhy(leader, follower, "receives no changes")
	})

	// A leader that gets no heartbeats from the other servers, although Raft reaches them, suspects its own network. It
	// marks no node for five minutes, so all stay Ready, even though their pods are killed.
	run("all nodes drop heartbeats", func(t *testing.T, leader, _ *node) {
		before := s.containers()
		for _, n := range s.nodes {
			defer dropHeartbeats(n, "input")()
		}
		awaitKilled(t, before[worker]) // a lease outlasts the time after which a node is marked
		for _, n := range s.nodes {
			s.awaitNode(leader, n, "KubeletReady", false)
		}
	})

	run("quorum is lost", func(t *testing.T, _, _ *node) {
		for _, n := range s.nodes[1:] {
			n.Kill()
		}
		lab.Eventually(t, e2e.Timeout, "members shows only the surviving server as Ready", func() error {
			for _, m := range lab.MembersOf(t, first.Host).Members {
				if (m.State == "Ready") != (m.Node == first.Name) {
					return fmt.Errorf("%s is %s", m.Node, m.State)
				}
			}
			return nil
		})
		if out, stderr, _ := first.TryTroupe("", "why", "-n", "kube-public"); !strings.Contains(out+stderr, "there is no leader") {
			t.Errorf("why does not report the lost quorum: %s%s", out, stderr)
		}
		lab.Eventually(t, e2e.Timeout, "up names the cause", func() error {
			out, stderr, code := worker.TryUp("--wait=5s")
			if code == 0 {
				t.Fatalf("up succeeds without a leader: %s", out)
			}
			if !strings.Contains(stderr, "not Ready after 5s: no leader responds") {
				return fmt.Errorf("it printed: %s", stderr)
			}
			return nil
		})
		s.startAll(s.nodes[1:])
	})

	run("disks return EIO", func(t *testing.T, leader, follower *node) {
		before, broken := s.containers(), []*node{follower, worker}
		kubeconfig := filepath.Join(leader.Data, "test.kubeconfig")
		server := regexp.MustCompile(`server: https://[0-9.]+`)
		must.Succeed(t, os.WriteFile(kubeconfig, []byte(server.ReplaceAllString(credential, "server: https://"+follower.Addr.String())), 0o600))
		for _, n := range broken {
			n.disk.Sync()
			n.disk.Fail()
		}
		defer func() {
			for _, n := range broken {
				n.disk.CutPower(n.Host)
			}
			s.startAll(broken)
		}()
		for _, n := range broken {
			s.awaitNode(leader, n, liveness.DataDirectoryFailed, true)
			s.checkWhy(leader, n, "data directory has failed")
			awaitKilled(t, before[n])
		}
		if _, stderr, code := leader.TryTroupe("", "--kubeconfig", kubeconfig, "get", "pods"); code != 0 {
			t.Errorf("troupe does not fail over from %s: %s", follower.Name, stderr)
		}
		if _, stderr, code := leader.TryTroupe("", "leave", worker.Name); code == 0 || !strings.Contains(stderr, "cannot be drained") {
			t.Errorf("leave: exit code %d: %s", code, stderr)
		}
		if out := leader.Troupe("get", "endpointslices", "-l", "kubernetes.io/service-name=kubernetes", "-o", "json"); !strings.Contains(out, `"`+leader.Addr.String()+`"`) || strings.Contains(out, `"`+follower.Addr.String()+`"`) {
			t.Errorf("pods are still directed to the API of %s: %s", follower.Name, out)
		}
	})
}

// dropHeartbeats blocks the actors' port of n in one direction. Raft keeps working. That port, 7421, carries the
// messages between agents.
func dropHeartbeats(n *node, hook string) (restore func()) {
	n.Exec("nft", "add table ip deny; add chain ip deny c { type filter hook "+hook+" priority 0; }; add rule ip deny c tcp dport 7421 drop")
	return func() { n.Exec("nft", "delete table ip deny") }
}

// awaitNode waits until n's Ready condition has that reason, and its taint and lease match.
func (s *system) awaitNode(server, n *node, reason string, leaseEnded bool) {
	s.t.Helper()
	began := time.Now()
	lab.Eventually(s.t, e2e.Timeout, fmt.Sprintf("%s is %s, lease ended: %t", n.Name, reason, leaseEnded), func() error {
		got, err := server.client.CoreV1().Nodes().Get(e2e.RequestContext(s.t), n.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		ready := got.Status.Conditions[slices.IndexFunc(got.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeReady })]
		ended := got.Annotations[liveness.LeaseEnded] != ""
		if ready.Reason != reason || ended != leaseEnded || (len(got.Spec.Taints) == 0) != (ready.Status == corev1.ConditionTrue) {
			return fmt.Errorf("it is %s (%s), lease ended: %t, taints: %v", ready.Reason, ready.Message, ended, got.Spec.Taints)
		}
		return nil
	})
	s.t.Logf("%s is %s after %s", n.Name, reason, time.Since(began).Round(time.Second))
}

func (s *system) checkWhy(server, n *node, cause string) {
	s.t.Helper()
	out, stderr, _ := server.TryTroupe("", "why", "node", n.Name)
	if unwrapped := strings.Join(strings.Fields(out), " "); !strings.Contains(unwrapped, cause) {
		s.t.Errorf("why node %s lacks %q: %s%s", n.Name, cause, out, stderr)
	}
}

// awaitKilled waits until the processes have exited. It does not call containerd, which needs its disk.
func awaitKilled(t *testing.T, pids map[string]int) {
	t.Helper()
	for container, pid := range pids {
		lab.Eventually(t, e2e.Timeout, container+" is killed", func() error {
			if _, err := unix.Readlink(fmt.Sprintf("/proc/%d/exe", pid), make([]byte, 1)); err == nil {
				return fmt.Errorf("process %d is running", pid)
			}
			return nil
		})
	}
}
