//go:build integration

package cluster_test

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func niceValue(t *testing.T, pid int) int32 {
	t.Helper()
	attr, err := unix.SchedGetAttr(pid, 0)
	if err != nil {
		t.Fatal(err)
	}
	return attr.Nice
}

// testCluster takes three servers and two workers through their life, with either kind of discovery. The subtests build
// on each other. Hosts[:3] are the servers. The ten pods of web serve HTTP on port 8080, and log "NAME listens".
// Voters(h, n) succeeds once h reports a leader, n Raft voters and only Ready nodes.
func testCluster(t *testing.T, c *lab.Cluster) {
	server, worker := c.Hosts[1], c.Hosts[4] // neither leads
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	server.TroupeIn(e2e.WithLongShutdown(e2e.WebManifest(10, "troupe-test")), "apply", "-f", "-")
	server.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
	service, err := server.Client().CoreV1().Services("default").Get(t.Context(), "web", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	podNodes, podIPs := e2e.WebPlacement(t, server)

	t.Run("pods are on all nodes", func(t *testing.T) {
		used := map[string]int{}
		for _, node := range podNodes {
			used[node]++
		}
		if len(used) != len(c.Hosts) {
			t.Errorf("pods by node = %v, want some on every node", used)
		}
	})
	// An agent that starts at nice 0 switches to -10, to protect Raft and heartbeats. The keeper is its helper process
	// that collects logs.
	t.Run("agents have CPU priority, and the processes that they start do not", func(t *testing.T) {
		inherited := niceValue(t, os.Getpid())
		for _, h := range []*lab.Host{server, worker} {
			if got := niceValue(t, h.PID()); got != cmp.Or(inherited, -10) {
				t.Errorf("the agent of %s has nice %d", h.Name, got)
			}
			keepers := h.Processes("troupe-keeper")
			if len(keepers) == 0 || niceValue(t, keepers[0]) != inherited {
				t.Errorf("the keeper of %s (%v) does not have the default priority", h.Name, keepers)
			}
		}
	})
	t.Run("every node reaches every pod, and the service in turn", func(t *testing.T) {
		for _, h := range c.Hosts {
			for _, address := range podIPs {
				e2e.WaitHTTP(t, h.For(t), "http://"+address+":8080/")
			}
			e2e.WaitRoundRobin(t, h, "http://"+service.Spec.ClusterIP+"/", len(podIPs))
		}
	})
	t.Run("a rollout loses no connection of any node", func(t *testing.T) {
		var traffic []*e2e.Traffic
		for _, h := range []*lab.Host{c.Leader(server), server, worker} {
			r := e2e.StartTraffic(t, h.For(t), "http://"+service.Spec.ClusterIP+"/")
			r.WaitResponses(t, 50)
			traffic = append(traffic, r)
		}
		server.For(t).Troupe("rollout", "restart", "deployment", "web")
		server.For(t).Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
		for _, r := range traffic {
			r.WaitResponses(t, 50)
			r.StopAndCheck(t)
		}
		lab.Eventually(t, e2e.Timeout, "the old pods are gone", func() error {
			if podNodes, podIPs = e2e.WebPlacement(t, server.For(t)); len(podNodes) != 10 {
				return fmt.Errorf("%v", podNodes)
			}
			return nil
		})
	})
	t.Run("logs of pods on other nodes", func(t *testing.T) {
		for name, node := range podNodes {
			if out := server.For(t).Troupe("logs", name); !strings.Contains(out, name+" listens") {
				t.Errorf("log of %s on %s: %q", name, node, out)
			}
		}
	})
	t.Run("pods of every node find the API of the servers", func(t *testing.T) {
		if out := server.For(t).Troupe("get", "endpoints", "kubernetes", "-o", "jsonpath={.subsets[*].addresses[*].ip}"); len(strings.Fields(out)) != 3 {
			t.Errorf("the API's endpoints are %s, want the three servers", out)
		}
		ca, err := os.ReadFile(filepath.Join(server.Data, "pki", "ca.crt"))
		if err != nil {
			t.Fatal(err)
		}
		for name, node := range podNodes {
			out, stderr, code := server.For(t).TryTroupe(string(ca), "exec", "-i", name, "--", "sh", "-c", "cat >/tmp/ca; SSL_CERT_FILE=/tmp/ca troupe-test check https://kubernetes.default/version")
			if code != 0 || !strings.Contains(out, `"major": "1"`) {
				t.Errorf("%s on %s: %s%s", name, node, out, stderr)
			}
		}
	})
	t.Run("metrics and actors of other nodes", func(t *testing.T) {
		lab.Eventually(t, e2e.Timeout, "top knows all nodes and pods", func() error {
			nodes, stderr, code := server.For(t).TryTroupe("", "top", "nodes", "--no-headers")
			pods, podsStderr, failed := server.For(t).TryTroupe("", "top", "pods", "--no-headers")
			if code != 0 || failed != 0 || strings.Count(nodes, "\n") != len(c.Hosts) || strings.Count(pods, "\n") != len(podNodes) {
				return errors.New(nodes + stderr + pods + podsStderr)
			}
			return nil
		})
		// Actors are the agent's supervised components. A worker sends heartbeats, but runs no control plane.
		if out := server.For(t).Troupe("actors", "--node", worker.Name); !strings.Contains(out, "heartbeat") || strings.Contains(out, "scheduler") {
			t.Errorf("actors of %s: %s", worker.Name, out)
		}
		if out := server.For(t).Troupe("image", "ls", "--node", worker.Name); !strings.Contains(out, "troupe-test") {
			t.Errorf("images of %s: %s", worker.Name, out)
		}
		if _, stderr, code := server.For(t).TryTroupe("", "actors", "--node", "nobody"); code == 0 || !strings.Contains(stderr, "nobody") {
			t.Errorf("actors of an unknown node: exit code %d, %s", code, stderr)
		}
		if _, stderr, code := worker.For(t).TryTroupe("", "actors", "--node", server.Name); code == 0 || !strings.Contains(stderr, "system:node:") {
			t.Errorf("a worker must not list a server's actors: exit code %d, %s", code, stderr)
		}
		// The Service kubernetes has an actor in the control tree, whose name a worker cannot see.
		for _, h := range c.Hosts {
			out := h.For(t).Troupe("actors", "--summary", "control")
			if !strings.Contains(out, "control/controllers/services/*") || h == worker && strings.Contains(out, "default.kubernetes") {
				t.Errorf("the control tree on %s: %s", h.Name, out)
			}
		}
	})
	t.Run("a credential", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "ann")
		server.For(t).Troupe("credential", "create", "--user", "ann", "--group", "system:masters", file)
		for _, h := range []*lab.Host{server, worker} {
			if out := h.For(t).Troupe("--credential", file, "get", "pods", "-l", "app=web", "-o", "name"); strings.Count(out, "\n") != len(podNodes) {
				t.Errorf("pods by a credential on %s: %s", h.Name, out)
			}
		}
		kubectl := worker.Command(t.Context(), lab.Kubectl(t), "--kubeconfig", file, "get", "nodes", "-o", "name")
		if out, err := kubectl.CombinedOutput(); err != nil || strings.Count(string(out), "\n") != len(c.Hosts) {
			t.Errorf("kubectl: %v: %s", err, out)
		}
		none := filepath.Join(t.TempDir(), "bob")
		server.For(t).Troupe("credential", "create", "--user", "bob", none)
		if _, stderr, code := server.For(t).TryTroupe("", "--credential", none, "get", "pods"); code == 0 || !strings.Contains(stderr, "bob") {
			t.Errorf("a user without permissions must be denied: exit code %d, %s", code, stderr)
		}
		if _, stderr, code := worker.For(t).TryTroupe("", "get", "pods"); code == 0 || !strings.Contains(stderr, "troupe credential create") {
			t.Errorf("a worker's socket must advise a credential: exit code %d, %s", code, stderr)
		}
	})
	t.Run("a node is lost, and comes back", func(t *testing.T) {
		c.Net.Cut(worker)
		began := time.Now()
		var now map[string]string
		lab.Eventually(t, e2e.Timeout, "its pods run elsewhere", func() error {
			ready := 0
			pods, err := server.For(t).Client().CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{LabelSelector: "app=web"})
			if err != nil {
				return err
			}
			now = map[string]string{}
			for _, p := range pods.Items {
				now[p.Name] = p.Spec.NodeName
				if p.Spec.NodeName == worker.Name {
					return fmt.Errorf("%s is on %s", p.Name, worker.Name)
				}
				for _, condition := range p.Status.Conditions {
					if condition.Type == corev1.PodReady && condition.Status == corev1.ConditionTrue {
						ready++
					}
				}
			}
			if ready != len(podNodes) {
				return fmt.Errorf("%d ready of %d", ready, len(podNodes))
			}
			return nil
		})
		t.Logf("replaced and ready after %s", time.Since(began))
		for name, node := range podNodes {
			if node != worker.Name && now[name] != node {
				t.Errorf("pod %s has left the healthy node %s: %v", name, node, now)
			}
		}
		c.Net.Heal()
		lab.Eventually(t, e2e.Timeout, "the node is Ready, and has stopped its replaced pods", func() error {
			if err := c.Voters(server, 3); err != nil {
				return err
			}
			if running := worker.For(t).Ctr("tasks", "ls", "-q"); running != "" {
				return fmt.Errorf("still there: %s", running)
			}
			return nil
		})
		podNodes = now
	})
	t.Run("the leader is lost", func(t *testing.T) {
		leader := c.Leader(server)
		leader.Kill()
		via := server
		if via == leader {
			via = c.Hosts[2]
		}
		began := time.Now()
		lab.Eventually(t, e2e.Timeout, "another server leads, and accepts writes", func() error {
			_, stderr, code := via.For(t).TryTroupe("", "label", "deployment", "web", "after=loss", "--overwrite", "--request-timeout=2s")
			if code != 0 {
				return errors.New(stderr)
			}
			return nil
		})
		t.Logf("written again after %s", time.Since(began))
		leader.For(t).Up()
		lab.Eventually(t, e2e.Timeout, "three servers vote again", func() error { return c.Voters(via, 3) })
		if now, _ := e2e.WebPlacement(t, via); !maps.Equal(now, podNodes) {
			t.Errorf("pods moved: %v, were %v", now, podNodes)
		}
	})
	// waitPodsOnMembers waits until the cluster has that many members, and all pods of web are on them.
	waitPodsOnMembers := func(t *testing.T, via *lab.Host, members int) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "all pods run on the remaining nodes", func() error {
			m := lab.MembersOf(t, via)
			if len(m.Members) != members {
				return fmt.Errorf("%+v", m)
			}
			running := 0
			nowOn, _ := e2e.WebPlacement(t, via)
			for _, member := range m.Members {
				for _, node := range nowOn {
					if node == member.Node {
						running++
					}
				}
			}
			if running != len(podNodes) || len(nowOn) != len(podNodes) {
				return fmt.Errorf("%v", nowOn)
			}
			return nil
		})
	}
	t.Run("a node is deleted while it is unreachable", func(t *testing.T) {
		c.Net.Cut(worker)
		server.For(t).Troupe("delete", "node", worker.Name, "--wait=false")
		waitPodsOnMembers(t, server.For(t), 4)
		c.Net.Heal()
		lab.Eventually(t, e2e.Timeout, "the node runs nothing", func() error {
			if running := worker.For(t).Ctr("tasks", "ls", "-q"); running != "" {
				return fmt.Errorf("still there: %s", running)
			}
			return nil
		})
		worker.For(t).Down("--purge")
		worker.Options.Flags = worker.Options.Flags[:len(worker.Options.Flags)-2] // the token was used
		c.Invite(worker, "node")
		worker.For(t).Up()
		worker.For(t).LoadImages("troupe-test")
		lab.Eventually(t, e2e.Timeout, "it is a member again", func() error { return c.Voters(server.For(t), 3) })
	})
	t.Run("nodes leave", func(t *testing.T) {
		leader := c.Leader(server)
		if leader == server {
			server = c.Hosts[2]
		}
		server.For(t).TroupeIn(e2e.PodManifest("bare", "troupe-test", nil), "apply", "-f", "-")
		server.For(t).Troupe("wait", "pod", "bare", "--for=condition=Ready", "--timeout=3m")
		bare := server.For(t).Troupe("get", "pod", "bare", "-o", "jsonpath={.spec.nodeName}")
		if _, stderr, code := server.For(t).TryTroupe("", "leave", bare); code == 0 || !strings.Contains(stderr, "default/bare") {
			t.Errorf("leave must refuse a pod without a controller: exit code %d, %s", code, stderr)
		}
		server.For(t).Troupe("delete", "pod", "bare", "--now")
		for i, h := range []*lab.Host{worker, leader} {
			out := h.For(t).Troupe("leave", "--data-dir", h.Data, "--run-dir", h.Run)
			if !strings.Contains(out, "node/"+h.Name+" has left") || !strings.Contains(out, "agent stopped") || strings.Contains(out, "starts them again") {
				t.Errorf("%s: %s", h.Name, out)
			}
			// Of the five members, four remain after the worker has left, and three after the leader.
			waitPodsOnMembers(t, server.For(t), 4-i)
			if running := h.For(t).Ctr("tasks", "ls", "-q"); running != "" {
				t.Errorf("on %s still: %s", h.Name, running)
			}
		}
		lab.Eventually(t, e2e.Timeout, "the remaining servers vote", func() error { return c.Voters(server.For(t), 2) })
	})
}

// A snapshot can be restored on the leader, and on an unrelated node that is given the key that encrypts Secrets
// (seal.key). When one of two servers is lost, "troupe recover" makes the other writable again.
func TestSnapshotRestoreAndRecoveryFromLostQuorum(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 2, 0) // two servers and no workers
	first, second := c.Hosts[0], c.Hosts[1]
	first.Troupe("create", "configmap", "kept", "--from-literal=a=1")
	first.Troupe("create", "secret", "generic", "password", "--from-literal=word=open")
	file := filepath.Join(t.TempDir(), "snapshot")
	second.Troupe("snapshot", "save", file)
	if _, stderr, code := second.TryTroupe("", "snapshot", "save", file); code == 0 || !strings.Contains(stderr, "already exists") {
		t.Errorf("save must not overwrite a snapshot: exit code %d, %s", code, stderr)
	}
	first.Troupe("create", "configmap", "later", "--from-literal=a=1")
	follower := first
	if c.Leader(first) == first {
		follower = second
	}
	if _, stderr, code := follower.TryTroupe("", "snapshot", "restore", file); code == 0 || !strings.Contains(stderr, "is not the leader") {
		t.Errorf("restored on a server that does not lead: %d, %s", code, stderr)
	}
	c.Leader(first).Troupe("snapshot", "restore", file)
	waitConfigMap := func(h *lab.Host, want string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, h.Name+" has "+want, func() error {
			out, stderr, code := h.TryTroupe("", "get", "configmaps", "-o", "jsonpath={.items[*].metadata.name}")
			if code != 0 || out != want+" kube-root-ca.crt" { // which every namespace has
				return fmt.Errorf("%q %s", out, stderr)
			}
			return nil
		})
	}
	waitConfigMap(first, "kept")
	waitConfigMap(second, "kept")

	single := e2e.StartWith(t, lab.Options{Containerd: c.Containerd})
	single.Troupe("snapshot", "restore", file, "--seal-key", filepath.Join(second.Data, "seal.key"))
	waitConfigMap(single, "kept")
	if out := single.Troupe("get", "secret", "password", "-o", "jsonpath={.data.word}"); out != "b3Blbg==" {
		t.Errorf("the restored Secret on the single node has %q, want open in base64", out)
	}
	if out := single.Troupe("get", "nodes", "-o", "name"); out != "node/"+single.Name+"\n" {
		t.Errorf("nodes after the restore = %q, want only the single node", out)
	}

	second.Kill()
	// Use a Secret, not a ConfigMap: the failed write may still be in the Raft log, and survive the
	// recovery.
	if _, stderr, code := first.TryTroupe("", "create", "secret", "generic", "refused", "--request-timeout=2s"); code == 0 {
		t.Errorf("one server of two took a write: %s", stderr)
	}
	flags := []string{"recover", "--data-dir", first.Data, "--run-dir", first.Run}
	if _, stderr, code := first.TryTroupe("", flags...); code == 0 || !strings.Contains(stderr, "an agent is running") {
		t.Errorf("recover must refuse while the agent runs: exit code %d, %s", code, stderr)
	}
	first.Kill()
	first.Troupe(flags...)
	first.Up()
	waitConfigMap(first, "kept")
	first.Troupe("create", "configmap", "again", "--from-literal=a=1")
	if m := lab.MembersOf(t, first); m.Leader != first.Name {
		t.Errorf("members after the recovery: %+v", m)
	}
}
