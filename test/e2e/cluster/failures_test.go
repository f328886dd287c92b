//go:build integration && long

package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Three servers and two workers lose no acknowledged write when a server or Consul, which they use for discovery,
// fails. startWriters (writes_test.go) writes and watches through each server in the background. Hosts[:3] are the
// servers, and web has five replicas, one for each node. Voters(h, 3) succeeds once h reports a leader, three Raft
// voters and only Ready nodes.
func TestServersAndConsulFail(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, 2, "unreachable: 15s") // pods stay on a node while its agent restarts
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	c.Hosts[0].TroupeIn(e2e.WebManifest(5, "troupe-test"), "apply", "-f", "-")
	e2e.WaitReady(t, c.Hosts[0], "web", 5)
	t.Run("servers are restarted one after the other", func(t *testing.T) { c.forSubtest(t).serversRestart() })
	t.Run("a leader is frozen, and leads again", func(t *testing.T) { c.forSubtest(t).leaderFreezes() })
	t.Run("Consul stalls, goes down and loses its data", func(t *testing.T) { c.forSubtest(t).consulFails() })
	t.Run("nodes change their addresses", func(t *testing.T) { c.forSubtest(t).addressesChange() })
}

func (c *fixture) serversRestart() {
	t, servers := c.t, c.Hosts[:3]
	identities := e2e.Identities(e2e.WaitReady(t, servers[0], "web", 5))
	writers := startWriters(t, "rolling", servers...)
	writers.awaitProgress("at first", servers...)
	for _, h := range servers {
		began := time.Now()
		h.End()
		ended := time.Now()
		writers.awaitProgress(h.Name+" is down", without(servers, h)...)
		h.Up()
		lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(h, 3) })
		writers.awaitProgress(h.Name+" is back", servers...)
		t.Logf("%s: stopped in %s, healthy again after %s", h.Name, ended.Sub(began), time.Since(began))
	}
	writers.stopAndVerify()
	e2e.CheckUnchanged(t, "after all servers were restarted", identities, e2e.Identities(e2e.WaitReady(t, servers[0], "web", 5)))
}

// freezeDuration is how long the leader or Consul is paused.
const freezeDuration = 30 * time.Second

// leaderFreezes pauses the leader until it is replaced. It resumes with a stale view of web's scale, the
// pods' placement and one object. It then becomes the leader again, as the only candidate whose log is
// recent enough for the third server's vote.
func (c *fixture) leaderFreezes() {
	t, servers := c.t, c.Hosts[:3]
	old := c.Leader(servers[0])
	rest := without(servers, old)
	writers := startWriters(t, "frozen", servers...)
	writers.awaitProgress("at first", servers...)

	maps := sdk.For[*corev1.ConfigMap](e2e.DialSDK(t, old)).Namespace("default")
	stale, err := maps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "stale"}, Data: map[string]string{"by": "the first leader"}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	thaw := c.freeze(old)
	refused, read := make(chan error, 1), make(chan error, 1) // results from the frozen server, after it resumes
	writers.awaitProgress("the leader is frozen", rest...)
	t.Logf("writes resumed %s after the leader was frozen", time.Since(began))
	rest[0].Troupe("patch", "configmap", "stale", "-p", `{"data":{"by":"the second leader"}}`)
	go func() {
		stale.Data["by"] = "a stale memory"
		_, err := maps.Update(context.WithoutCancel(t.Context()), stale, metav1.UpdateOptions{})
		for late := began.Add(2 * e2e.Timeout); errors.Is(err, sdk.ErrUnavailable) && time.Now().Before(late); { // there is no leader at the moment
			time.Sleep(100 * time.Millisecond)
			_, err = maps.Update(context.WithoutCancel(t.Context()), stale, metav1.UpdateOptions{})
		}
		refused <- err
	}()
	go func() {
		now, err := maps.Get(context.WithoutCancel(t.Context()), "stale", metav1.GetOptions{})
		if err == nil && now.Data["by"] != "the second leader" {
			err = fmt.Errorf("by %s", now.Data["by"])
		}
		read <- err
	}()
	second := c.Leader(rest[0])
	if second.Name == old.Name {
		t.Errorf("%s leads, frozen", old.Name)
	}
	rest[0].Troupe("scale", "deployment", "web", "--replicas=3")
	lab.Eventually(t, e2e.Timeout, "web is scaled, and has no pod on the frozen node", func() error {
		all := e2e.WaitReady(t, rest[0], "web", 3)
		for i := range all {
			if all[i].Spec.NodeName == old.Name {
				return fmt.Errorf("%s is on %s", all[i].Name, old.Name)
			}
		}
		return nil
	})
	identities := e2e.Identities(e2e.Pods(t, rest[0], "web"))
	for time.Now().Before(began.Add(freezeDuration)) {
		writers.awaitProgress("the leader is still frozen", rest...)
	}

	thaw()
	lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(old, 3) })
	writers.awaitProgress("the old leader is back", servers...)
	if err := <-refused; !errors.Is(err, sdk.ErrConflict) {
		t.Errorf("an update with a stale resourceVersion returned %v, want a conflict", err)
	}
	lab.Eventually(t, e2e.Timeout, "the second leader's write is kept", func() error {
		now, err := maps.Get(t.Context(), "stale", metav1.GetOptions{})
		if err == nil && now.Data["by"] != "the second leader" {
			err = fmt.Errorf("by %s", now.Data["by"])
		}
		return err
	})
	if err := <-read; err != nil && !errors.Is(err, sdk.ErrUnavailable) {
		t.Errorf("a read through the old leader: %v", err)
	}
	lab.Eventually(t, e2e.Timeout, "the containers match the pods", func() error { return c.checkContainers() })
	e2e.CheckUnchanged(t, "after the leader was frozen", identities, e2e.Identities(e2e.WaitReady(t, old, "web", 3)))

	behind := without(without(servers, old), second)[0]
	thaw = c.freeze(behind)
	writers.awaitProgress("one server is left behind", old, second)
	second.End()
	thaw()
	lab.Eventually(t, e2e.Timeout, "the old leader leads again", func() error {
		if name := lab.MembersOf(t, old).Leader; name != old.Name {
			return fmt.Errorf("the leader is %q", name)
		}
		return nil
	})
	writers.awaitProgress("the old leader leads again", old, behind)
	second.Up()
	lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(old, 3) })
	writers.stopAndVerify()
	e2e.CheckUnchanged(t, "after the old leader led again", identities, e2e.Identities(e2e.WaitReady(t, old, "web", 3)))
	old.Troupe("scale", "deployment", "web", "--replicas=5")
	e2e.WaitReady(t, old, "web", 5)
	lab.Eventually(t, e2e.Timeout, "the containers match the pods", func() error { return c.checkContainers() })
}

// addressesChange restarts a server and a worker node at new addresses.
func (c *fixture) addressesChange() {
	t, servers := c.t, c.Hosts[:3]
	leader := c.Leader(servers[0])
	for _, h := range []*lab.Host{without(servers, leader)[0], c.Hosts[3]} {
		h.End()
		c.Net.Move(h)
		h.Up()
	}
	lab.Eventually(t, e2e.Timeout, "all are members", func() error { return c.Voters(leader, 3) })
	lab.Eventually(t, e2e.Timeout, "the Nodes have the new addresses", func() error {
		for _, h := range c.Hosts {
			n, err := leader.Client().CoreV1().Nodes().Get(t.Context(), h.Name, metav1.GetOptions{})
			if err != nil {
				return err
			}
			if at := api.AddressOf(n); !strings.HasPrefix(at, h.Addr.String()+":") || n.Status.Addresses[0].Address != h.Addr.String() {
				return fmt.Errorf("%s is at %s, not at %s %v", h.Name, h.Addr, at, n.Status.Addresses)
			}
		}
		return nil
	})
	c.checkWebReachable()
}

// consulFails drains a node while Consul is paused. Agents then start while Consul is down, and Consul
// returns without its data.
func (c *fixture) consulFails() {
	t, servers := c.t, c.Hosts[:3]
	writers := startWriters(t, "consul", servers...)
	writers.awaitProgress("at first", servers...)
	c.Consul.Freeze()
	began, thaw := time.Now(), sync.OnceFunc(c.Consul.Thaw)
	t.Cleanup(thaw)
	writers.awaitProgress("Consul is stalled", servers...)
	c.drain(c.Hosts[3])
	identities := e2e.Identities(e2e.WaitReady(t, servers[0], "web", 5))
	for time.Now().Before(began.Add(freezeDuration)) {
		writers.awaitProgress("Consul is still stalled", servers...)
	}
	lab.Eventually(t, e2e.Timeout, "all vote while Consul is stalled", func() error { return c.Voters(servers[0], 3) })
	thaw()
	writers.awaitProgress("Consul has resumed", servers...)

	c.Consul.Kill()
	writers.awaitProgress("Consul is down", servers...)
	leader := c.Leader(servers[0])
	follower := without(servers, leader)[0]
	follower.End()
	c.Hosts[4].Kill()
	writers.awaitProgress("a server and Consul are down", without(servers, follower)...)
	follower.Up()
	c.Hosts[4].Up()
	lab.Eventually(t, e2e.Timeout, "all servers vote without Consul", func() error { return c.Voters(follower, 3) })
	writers.awaitProgress("a server was started without Consul", servers...)
	c.Consul.Wipe()
	c.Consul.Start()
	began = time.Now()
	lab.Eventually(t, e2e.Timeout, "all nodes are registered in Consul", func() error {
		// Nodes register as the Consul service troupe-CLUSTER, and the test cluster's name is "lab".
		page, err := e2e.Get(c.Hosts[4], "http://"+c.Consul.Address+"/v1/health/service/troupe-lab?passing")
		if err != nil {
			return err
		}
		var known []struct{ Service struct{ Address string } }
		if err := json.Unmarshal([]byte(page), &known); err != nil {
			return err
		}
		at := map[string]bool{}
		for _, k := range known {
			at[k.Service.Address] = true
		}
		for _, h := range c.Hosts {
			if !at[h.Addr.String()] {
				return fmt.Errorf("%s is not: %v", h.Name, at)
			}
		}
		return nil
	})
	t.Logf("all registered %s after an empty Consul was there", time.Since(began))
	writers.awaitProgress("Consul is back", servers...)
	lab.Eventually(t, e2e.Timeout, "all vote after Consul was wiped", func() error { return c.Voters(servers[0], 3) })
	writers.stopAndVerify()
	e2e.CheckUnchanged(t, "while Consul failed", identities, e2e.Identities(e2e.WaitReady(t, servers[0], "web", 5)))
	c.checkWebReachable()
}

// slowManifest returns a Deployment of n pods that terminate slowly.
func slowManifest(n int) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: slow}
spec:
  replicas: %d
  selector: {matchLabels: {app: slow}}
  template:
    metadata: {labels: {app: slow}}
    spec:
      terminationGracePeriodSeconds: 20
      containers: [{name: c, image: troupe-test, imagePullPolicy: IfNotPresent, args: [serve, --grace, %s]}]
`, n, shutdownDelay)
}

const shutdownDelay = 3 * time.Second

// drain cordons, drains and uncordons a node.
func (c *fixture) drain(h *lab.Host) {
	t, server := c.t, c.Hosts[0]
	podsOnNode := func(name string) (names []string) {
		for _, p := range e2e.WaitReady(t, server, name, 5) {
			if p.Spec.NodeName == h.Name {
				names = append(names, p.Name)
			}
		}
		return names
	}
	server.TroupeIn(slowManifest(5), "apply", "-f", "-")
	before := append(podsOnNode("slow"), podsOnNode("web")...)
	if len(before) != 2 {
		t.Fatalf("pods on %s = %v, want one of each Deployment", h.Name, before)
	}
	server.Troupe("cordon", h.Name)
	server.Troupe("delete", "pod", before[1], "--wait=false")
	e2e.WaitDeleted(t, server, before[1])
	if names := podsOnNode("web"); len(names) > 0 {
		t.Errorf("on %s, which is cordoned: %v", h.Name, names)
	}
	server.TroupeIn(e2e.PodManifest("bare", "troupe-test", nil, "nodeName: "+h.Name), "apply", "-f", "-")
	e2e.WaitPod(t, server, "bare", "is ready", e2e.IsReady)
	if _, stderr, code := server.TryTroupe("", "drain", h.Name); code == 0 || !strings.Contains(stderr, "default/bare") {
		t.Errorf("drain must refuse a pod without a controller: exit code %d, %s", code, stderr)
	}
	log := make(chan string, 1)
	go func() {
		out, stderr, _ := server.TryTroupe("", "logs", "-f", before[0])
		log <- out + stderr
	}()
	began := time.Now()
	out := server.Troupe("drain", h.Name, "--force")
	took := time.Since(began)
	for _, want := range []string{"evicting pod default/" + before[0], "pod/" + before[0] + " evicted", "pod/bare evicted", "node/" + h.Name + " drained"} {
		if !strings.Contains(out, want) {
			t.Errorf("drain did not say %q: %s", want, out)
		}
	}
	if took < shutdownDelay {
		t.Errorf("drained in %s: %s takes %s to end", took, before[0], shutdownDelay)
	}
	if text := <-log; !strings.Contains(text, "got terminated") {
		t.Errorf("the log of %s shows no SIGTERM: %s", before[0], text)
	}
	if running := e2e.Tasks(h); len(running) > 0 {
		t.Errorf("on %s, which is drained: %v", h.Name, running)
	}
	if names := append(podsOnNode("slow"), podsOnNode("web")...); len(names) > 0 {
		t.Errorf("on %s, which is drained: %v", h.Name, names)
	}
	t.Logf("drained in %s", took)
	server.Troupe("uncordon", h.Name)
	server.Troupe("delete", "deployment", "slow", "--wait=false")
	server.TroupeIn(e2e.PodManifest("bare", "troupe-test", nil), "apply", "-f", "-")
	// The drained node has the least load, so the scheduler must choose it.
	if p := e2e.WaitPod(t, server, "bare", "is ready", e2e.IsReady); p.Spec.NodeName != h.Name {
		t.Errorf("%s has nothing, and a new pod is on %s", h.Name, p.Spec.NodeName)
	}
	server.Troupe("delete", "pod", "bare", "--wait=false")
}
