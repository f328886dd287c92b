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

func nice(t *testing.T, pid int) int32 {
	t.Helper()
	attr, err := unix.SchedGetAttr(pid, 0)
	if err != nil {
		t.Fatal(err)
	}
	return attr.Nice
}

// testCluster takes three servers and two workers through their life, with either kind of discovery.
func testCluster(t *testing.T, c *lab.Cluster) {
	server, other := c.Hosts[1], c.Hosts[4] // neither leads
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	server.TroupeIn(e2e.WithLongShutdown(e2e.WebManifest(10, "troupe-test")), "apply", "-f", "-")
	server.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
	service, err := server.Client().CoreV1().Services("default").Get(t.Context(), "web", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	on, at := e2e.WebPlacement(t, server)

	t.Run("pods are on all machines", func(t *testing.T) {
		used := map[string]int{}
		for _, node := range on {
			used[node]++
		}
		if len(used) != len(c.Hosts) {
			t.Errorf("pods on %v", used)
		}
	})
	t.Run("agents have CPU priority, and the processes that they start do not", func(t *testing.T) {
		inherited := nice(t, os.Getpid())
		for _, h := range []*lab.Host{server, other} {
			if got := nice(t, h.PID()); got != cmp.Or(inherited, -10) {
				t.Errorf("the agent of %s has nice %d", h.Name, got)
			}
			keepers := h.Processes("troupe-keeper")
			if len(keepers) == 0 || nice(t, keepers[0]) != inherited {
				t.Errorf("the keeper of %s (%v) does not have the default priority", h.Name, keepers)
			}
		}
	})
	t.Run("every machine reaches every pod, and the service in turn", func(t *testing.T) {
		for _, h := range c.Hosts {
			for _, address := range at {
				e2e.WaitHTTP(t, h.For(t), "http://"+address+":8080/")
			}
			e2e.WaitRoundRobin(t, h, "http://"+service.Spec.ClusterIP+"/", len(at))
		}
	})
	t.Run("a rollout loses no connection of any machine", func(t *testing.T) {
		var asked []*e2e.Traffic
		for _, h := range []*lab.Host{c.Leader(server), server, other} {
			r := e2e.StartTraffic(t, h.For(t), "http://"+service.Spec.ClusterIP+"/")
			r.WaitResponses(t, 50)
			asked = append(asked, r)
		}
		server.For(t).Troupe("rollout", "restart", "deployment", "web")
		server.For(t).Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
		for _, r := range asked {
			r.WaitResponses(t, 50)
			r.StopAndCheck(t)
		}
		lab.Eventually(t, e2e.Timeout, "those of before are gone", func() error {
			if on, at = e2e.WebPlacement(t, server.For(t)); len(on) != 10 {
				return fmt.Errorf("%v", on)
			}
			return nil
		})
	})
	t.Run("streams of pods elsewhere", func(t *testing.T) {
		for name, node := range on {
			if out := server.For(t).Troupe("logs", name); !strings.Contains(out, name+" listens") {
				t.Errorf("log of %s on %s: %q", name, node, out)
			}
		}
	})
	t.Run("pods of every machine find the API of the servers", func(t *testing.T) {
		if out := server.For(t).Troupe("get", "endpoints", "kubernetes", "-o", "jsonpath={.subsets[*].addresses[*].ip}"); len(strings.Fields(out)) != 3 {
			t.Errorf("it is at %s", out)
		}
		ca, err := os.ReadFile(filepath.Join(server.Data, "pki", "ca.crt"))
		if err != nil {
			t.Fatal(err)
		}
		for name, node := range on {
			out, said, code := server.For(t).TryTroupe(string(ca), "exec", "-i", name, "--", "sh", "-c", "cat >/tmp/ca; SSL_CERT_FILE=/tmp/ca troupe-test check https://kubernetes.default/version")
			if code != 0 || !strings.Contains(out, `"major":"1"`) {
				t.Errorf("%s on %s: %s%s", name, node, out, said)
			}
		}
	})
	t.Run("numbers and actors of machines elsewhere", func(t *testing.T) {
		lab.Eventually(t, e2e.Timeout, "top knows all machines and pods", func() error {
			nodes, said, code := server.For(t).TryTroupe("", "top", "nodes", "--no-headers")
			pods, saidOfPods, failed := server.For(t).TryTroupe("", "top", "pods", "--no-headers")
			if code != 0 || failed != 0 || strings.Count(nodes, "\n") != len(c.Hosts) || strings.Count(pods, "\n") != len(on) {
				return errors.New(nodes + said + pods + saidOfPods)
			}
			return nil
		})
		if out := server.For(t).Troupe("actors", "--node", other.Name); !strings.Contains(out, "heartbeat") || strings.Contains(out, "scheduler") {
			t.Errorf("actors of %s: %s", other.Name, out)
		}
		if out := server.For(t).Troupe("image", "ls", "--node", other.Name); !strings.Contains(out, "troupe-test") {
			t.Errorf("images of %s: %s", other.Name, out)
		}
		if _, said, code := server.For(t).TryTroupe("", "actors", "--node", "nobody"); code == 0 || !strings.Contains(said, "nobody") {
			t.Errorf("of no node: %d, %s", code, said)
		}
		if _, said, code := other.For(t).TryTroupe("", "actors", "--node", server.Name); code == 0 || !strings.Contains(said, "system:node:") {
			t.Errorf("of a server, by a machine that is none: %d, %s", code, said)
		}
	})
	t.Run("a credential", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "ann")
		server.For(t).Troupe("credential", "create", "--user", "ann", "--group", "system:masters", file)
		for _, h := range []*lab.Host{server, other} {
			if out := h.For(t).Troupe("--credential", file, "get", "pods", "-l", "app=web", "-o", "name"); strings.Count(out, "\n") != len(on) {
				t.Errorf("pods by a credential on %s: %s", h.Name, out)
			}
		}
		kubectl := other.Command(t.Context(), lab.Kubectl(t), "--kubeconfig", file, "get", "nodes", "-o", "name")
		if out, err := kubectl.CombinedOutput(); err != nil || strings.Count(string(out), "\n") != len(c.Hosts) {
			t.Errorf("kubectl: %v: %s", err, out)
		}
		none := filepath.Join(t.TempDir(), "bob")
		server.For(t).Troupe("credential", "create", "--user", "bob", none)
		if _, said, code := server.For(t).TryTroupe("", "--credential", none, "get", "pods"); code == 0 || !strings.Contains(said, "bob") {
			t.Errorf("somebody without rights: %d, %s", code, said)
		}
		if _, said, code := other.For(t).TryTroupe("", "get", "pods"); code == 0 || !strings.Contains(said, "troupe credential create") {
			t.Errorf("the socket of a machine that is no server: %d, %s", code, said)
		}
	})
	t.Run("a machine is lost, and comes back", func(t *testing.T) {
		c.Net.Cut(other)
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
				if p.Spec.NodeName == other.Name {
					return fmt.Errorf("%s is on %s", p.Name, other.Name)
				}
				for _, condition := range p.Status.Conditions {
					if condition.Type == corev1.PodReady && condition.Status == corev1.ConditionTrue {
						ready++
					}
				}
			}
			if ready != len(on) {
				return fmt.Errorf("%d ready of %d", ready, len(on))
			}
			return nil
		})
		t.Logf("replaced and ready after %s", time.Since(began))
		for name, node := range on {
			if node != other.Name && now[name] != node {
				t.Errorf("%s of %s is touched: %v", name, node, now)
			}
		}
		c.Net.Heal()
		lab.Eventually(t, e2e.Timeout, "the machine is Ready, and runs nothing of that", func() error {
			if err := c.Voters(server, 3); err != nil {
				return err
			}
			if running := other.For(t).Ctr("tasks", "ls", "-q"); running != "" {
				return fmt.Errorf("still there: %s", running)
			}
			return nil
		})
		on = now
	})
	t.Run("the leader is lost", func(t *testing.T) {
		leader := c.Leader(server)
		leader.Kill()
		at := server
		if at == leader {
			at = c.Hosts[2]
		}
		began := time.Now()
		lab.Eventually(t, e2e.Timeout, "another one leads, and takes writes", func() error {
			_, said, code := at.For(t).TryTroupe("", "label", "deployment", "web", "after=loss", "--overwrite", "--request-timeout=2s")
			if code != 0 {
				return errors.New(said)
			}
			return nil
		})
		t.Logf("written again after %s", time.Since(began))
		leader.For(t).Up()
		lab.Eventually(t, e2e.Timeout, "three servers vote again", func() error { return c.Voters(at, 3) })
		if now, _ := e2e.WebPlacement(t, at); !maps.Equal(now, on) {
			t.Errorf("pods moved: %v, were %v", now, on)
		}
	})
	whole := func(t *testing.T, at *lab.Host, machines int) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "all pods run on those that are left", func() error {
			m := lab.MembersOf(t, at)
			if len(m.Members) != machines {
				return fmt.Errorf("%+v", m)
			}
			running := 0
			nowOn, _ := e2e.WebPlacement(t, at)
			for _, member := range m.Members {
				for _, node := range nowOn {
					if node == member.Node {
						running++
					}
				}
			}
			if running != len(on) || len(nowOn) != len(on) {
				return fmt.Errorf("%v", nowOn)
			}
			return nil
		})
	}
	t.Run("a node is deleted while its machine is away", func(t *testing.T) {
		c.Net.Cut(other)
		server.For(t).Troupe("delete", "node", other.Name, "--wait=false")
		whole(t, server.For(t), 4)
		c.Net.Heal()
		lab.Eventually(t, e2e.Timeout, "the machine runs nothing", func() error {
			if running := other.For(t).Ctr("tasks", "ls", "-q"); running != "" {
				return fmt.Errorf("still there: %s", running)
			}
			return nil
		})
		other.For(t).Down("--purge")
		other.Options.Flags = other.Options.Flags[:len(other.Options.Flags)-2] // the token was used
		c.Invite(other, "node")
		other.For(t).Up()
		other.For(t).LoadImages("troupe-test")
		lab.Eventually(t, e2e.Timeout, "it is a member again", func() error { return c.Voters(server.For(t), 3) })
	})
	t.Run("machines leave", func(t *testing.T) {
		leader := c.Leader(server)
		if leader == server {
			server = c.Hosts[2]
		}
		server.For(t).TroupeIn(e2e.PodManifest("bare", "troupe-test", nil), "apply", "-f", "-")
		server.For(t).Troupe("wait", "pod", "bare", "--for=condition=Ready", "--timeout=3m")
		bare := server.For(t).Troupe("get", "pod", "bare", "-o", "jsonpath={.spec.nodeName}")
		if _, said, code := server.For(t).TryTroupe("", "leave", bare); code == 0 || !strings.Contains(said, "default/bare") {
			t.Errorf("with a pod that nobody replaces: %d, %s", code, said)
		}
		server.For(t).Troupe("delete", "pod", "bare", "--now")
		for i, h := range []*lab.Host{other, leader} {
			out := h.For(t).Troupe("leave", "--data-dir", h.Data, "--run-dir", h.Run)
			if !strings.Contains(out, "node/"+h.Name+" has left") || !strings.Contains(out, "agent stopped") || strings.Contains(out, "starts them again") {
				t.Errorf("%s: %s", h.Name, out)
			}
			whole(t, server.For(t), 4-i)
			if running := h.For(t).Ctr("tasks", "ls", "-q"); running != "" {
				t.Errorf("on %s still: %s", h.Name, running)
			}
		}
		lab.Eventually(t, e2e.Timeout, "those that are left vote", func() error { return c.Voters(server.For(t), 2) })
	})
}

func TestAStateIsRestoredAndALostMajorityIsRecoveredFrom(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 2, 0)
	first, second := c.Hosts[0], c.Hosts[1]
	first.Troupe("create", "configmap", "kept", "--from-literal=a=1")
	first.Troupe("create", "secret", "generic", "password", "--from-literal=word=open")
	file := filepath.Join(t.TempDir(), "snapshot")
	second.Troupe("snapshot", "save", file)
	if _, said, code := second.TryTroupe("", "snapshot", "save", file); code == 0 || !strings.Contains(said, "already exists") {
		t.Errorf("over another snapshot: %d, %s", code, said)
	}
	first.Troupe("create", "configmap", "later", "--from-literal=a=1")
	follower := first
	if c.Leader(first) == first {
		follower = second
	}
	if _, said, code := follower.TryTroupe("", "snapshot", "restore", file); code == 0 || !strings.Contains(said, "is not the leader") {
		t.Errorf("restored on a server that does not lead: %d, %s", code, said)
	}
	c.Leader(first).Troupe("snapshot", "restore", file)
	has := func(h *lab.Host, want string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, h.Name+" has "+want, func() error {
			out, said, code := h.TryTroupe("", "get", "configmaps", "-o", "jsonpath={.items[*].metadata.name}")
			if code != 0 || out != want+" kube-root-ca.crt" { // which every namespace has
				return fmt.Errorf("%q %s", out, said)
			}
			return nil
		})
	}
	has(first, "kept")
	has(second, "kept")

	alone := e2e.StartWith(t, lab.Options{Containerd: c.Containerd})
	alone.Troupe("snapshot", "restore", file, "--seal-key", filepath.Join(second.Data, "seal.key"))
	has(alone, "kept")
	if out := alone.Troupe("get", "secret", "password", "-o", "jsonpath={.data.word}"); out != "b3Blbg==" {
		t.Errorf("on a machine that is in no cluster the secret holds %q", out)
	}
	if out := alone.Troupe("get", "nodes", "-o", "name"); out != "node/"+alone.Name+"\n" {
		t.Errorf("its nodes: %s", out)
	}

	second.Kill()
	// Use a Secret, not a ConfigMap: the failed write may still be in the Raft log, and survive the
	// recovery.
	if _, said, code := first.TryTroupe("", "create", "secret", "generic", "refused", "--request-timeout=2s"); code == 0 {
		t.Errorf("one server of two took a write: %s", said)
	}
	flags := []string{"recover", "--data-dir", first.Data, "--run-dir", first.Run}
	if _, said, code := first.TryTroupe("", flags...); code == 0 || !strings.Contains(said, "an agent is running") {
		t.Errorf("beside a running agent: %d, %s", code, said)
	}
	first.Kill()
	first.Troupe(flags...)
	first.Up()
	has(first, "kept")
	first.Troupe("create", "configmap", "again", "--from-literal=a=1")
	if m := lab.MembersOf(t, first); m.Leader != first.Name {
		t.Errorf("members after the recovery: %+v", m)
	}
}
