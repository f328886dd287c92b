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

func TestServersAndConsulFail(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, 2, "unreachable: 15s") // pods stay on a node while its agent restarts
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	c.Hosts[0].TroupeIn(e2e.WebManifest(5, "troupe-test"), "apply", "-f", "-")
	e2e.WaitReady(t, c.Hosts[0], "web", 5)
	t.Run("servers are restarted one after the other", func(t *testing.T) { c.part(t).serversRestart() })
	t.Run("a leader is frozen, and leads again", func(t *testing.T) { c.part(t).leaderFreezes() })
	t.Run("Consul stalls, is away and forgets all", func(t *testing.T) { c.part(t).consulFails() })
	t.Run("machines are elsewhere", func(t *testing.T) { c.part(t).addressesChange() })
}

func (c *fixture) serversRestart() {
	t, servers := c.t, c.Hosts[:3]
	lives := e2e.Identities(e2e.WaitReady(t, servers[0], "web", 5))
	l := write(t, "rolling", servers...)
	l.awaitProgress("at first", servers...)
	for _, h := range servers {
		began := time.Now()
		h.End()
		ended := time.Now()
		l.awaitProgress(h.Name+" is away", without(servers, h)...)
		h.Up()
		lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(h, 3) })
		l.awaitProgress(h.Name+" is back", servers...)
		t.Logf("%s: ended in %s, whole again after %s", h.Name, ended.Sub(began), time.Since(began))
	}
	l.stopAndVerify()
	e2e.CheckUnchanged(t, "after all servers were restarted", lives, e2e.Identities(e2e.WaitReady(t, servers[0], "web", 5)))
}

// frozen is how long the leader or Consul is paused.
const frozen = 30 * time.Second

// leaderFreezes pauses the leader until it is replaced. It resumes with a stale view of web's scale, the
// pods' placement and one object. It then becomes the leader again, as the only candidate whose log is
// recent enough for the third server's vote.
func (c *fixture) leaderFreezes() {
	t, servers := c.t, c.Hosts[:3]
	old := c.Leader(servers[0])
	rest := without(servers, old)
	l := write(t, "frozen", servers...)
	l.awaitProgress("at first", servers...)

	maps := sdk.For[*corev1.ConfigMap](e2e.DialSDK(t, old)).Namespace("default")
	stale, err := maps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "stale"}, Data: map[string]string{"by": "the first leader"}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	thaw := c.freeze(old)
	refused, read := make(chan error, 1), make(chan error, 1) // results from the frozen server, after it resumes
	l.awaitProgress("the leader is frozen", rest...)
	t.Logf("written on %s after the leader was frozen", time.Since(began))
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
	lab.Eventually(t, e2e.Timeout, "web is scaled, and none of it on the frozen machine", func() error {
		all := e2e.WaitReady(t, rest[0], "web", 3)
		for i := range all {
			if all[i].Spec.NodeName == old.Name {
				return fmt.Errorf("%s is on %s", all[i].Name, old.Name)
			}
		}
		return nil
	})
	lives := e2e.Identities(e2e.Pods(t, rest[0], "web"))
	for time.Now().Before(began.Add(frozen)) {
		l.awaitProgress("the leader is still frozen", rest...)
	}

	thaw()
	lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(old, 3) })
	l.awaitProgress("the old leader is back", servers...)
	if err := <-refused; !errors.Is(err, sdk.ErrConflict) {
		t.Errorf("a write of stale memory: %v", err)
	}
	lab.Eventually(t, e2e.Timeout, "what the second leader wrote stands", func() error {
		now, err := maps.Get(t.Context(), "stale", metav1.GetOptions{})
		if err == nil && now.Data["by"] != "the second leader" {
			err = fmt.Errorf("by %s", now.Data["by"])
		}
		return err
	})
	if err := <-read; err != nil && !errors.Is(err, sdk.ErrUnavailable) {
		t.Errorf("a read through the old leader: %v", err)
	}
	lab.Eventually(t, e2e.Timeout, "what runs is what shall run", func() error { return c.checkContainers() })
	e2e.CheckUnchanged(t, "after the leader was frozen", lives, e2e.Identities(e2e.WaitReady(t, old, "web", 3)))

	behind := without(without(servers, old), second)[0]
	thaw = c.freeze(behind)
	l.awaitProgress("one server is left behind", old, second)
	second.End()
	thaw()
	lab.Eventually(t, e2e.Timeout, "the old leader leads again", func() error {
		if name := lab.MembersOf(t, old).Leader; name != old.Name {
			return fmt.Errorf("%q does", name)
		}
		return nil
	})
	l.awaitProgress("the old leader leads again", old, behind)
	second.Up()
	lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(old, 3) })
	l.stopAndVerify()
	e2e.CheckUnchanged(t, "after the old leader led again", lives, e2e.Identities(e2e.WaitReady(t, old, "web", 3)))
	old.Troupe("scale", "deployment", "web", "--replicas=5")
	e2e.WaitReady(t, old, "web", 5)
	lab.Eventually(t, e2e.Timeout, "what runs is what shall run", func() error { return c.checkContainers() })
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
	lab.Eventually(t, e2e.Timeout, "the Node objects say so", func() error {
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
	c.reachable()
}

// consulFails drains a node while Consul is paused. Agents then start while Consul is down, and Consul
// returns without its data.
func (c *fixture) consulFails() {
	t, servers := c.t, c.Hosts[:3]
	l := write(t, "consul", servers...)
	l.awaitProgress("at first", servers...)
	c.Consul.Freeze()
	began, thaw := time.Now(), sync.OnceFunc(c.Consul.Thaw)
	t.Cleanup(thaw)
	l.awaitProgress("Consul is stalled", servers...)
	c.drain(c.Hosts[3])
	lives := e2e.Identities(e2e.WaitReady(t, servers[0], "web", 5))
	for time.Now().Before(began.Add(frozen)) {
		l.awaitProgress("Consul is still stalled", servers...)
	}
	lab.Eventually(t, e2e.Timeout, "all vote while Consul is stalled", func() error { return c.Voters(servers[0], 3) })
	thaw()
	l.awaitProgress("Consul goes on", servers...)

	c.Consul.Kill()
	l.awaitProgress("Consul is away", servers...)
	leader := c.Leader(servers[0])
	follower := without(servers, leader)[0]
	follower.End()
	c.Hosts[4].Kill()
	l.awaitProgress("a server is away beside Consul", without(servers, follower)...)
	follower.Up()
	c.Hosts[4].Up()
	lab.Eventually(t, e2e.Timeout, "all are there without Consul", func() error { return c.Voters(follower, 3) })
	l.awaitProgress("a server was started without Consul", servers...)
	c.Consul.Wipe()
	c.Consul.Start()
	began = time.Now()
	lab.Eventually(t, e2e.Timeout, "all machines are in Consul", func() error {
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
	l.awaitProgress("Consul is back", servers...)
	lab.Eventually(t, e2e.Timeout, "all vote after Consul was wiped", func() error { return c.Voters(servers[0], 3) })
	l.stopAndVerify()
	e2e.CheckUnchanged(t, "while Consul failed", lives, e2e.Identities(e2e.WaitReady(t, servers[0], "web", 5)))
	c.reachable()
}

// slow returns a Deployment of n pods that terminate slowly.
func slow(n int) string {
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
`, n, slowly)
}

const slowly = 3 * time.Second

// drain cordons, drains and uncordons a node.
func (c *fixture) drain(h *lab.Host) {
	t, server := c.t, c.Hosts[0]
	on := func(name string) (there []string) {
		for _, p := range e2e.WaitReady(t, server, name, 5) {
			if p.Spec.NodeName == h.Name {
				there = append(there, p.Name)
			}
		}
		return there
	}
	server.TroupeIn(slow(5), "apply", "-f", "-")
	before := append(on("slow"), on("web")...)
	if len(before) != 2 {
		t.Fatalf("on %s: %v", h.Name, before)
	}
	server.Troupe("cordon", h.Name)
	server.Troupe("delete", "pod", before[1], "--wait=false")
	e2e.WaitDeleted(t, server, before[1])
	if there := on("web"); len(there) > 0 {
		t.Errorf("on %s, which is cordoned: %v", h.Name, there)
	}
	server.TroupeIn(e2e.PodManifest("bare", "troupe-test", nil, "nodeName: "+h.Name), "apply", "-f", "-")
	e2e.WaitPod(t, server, "bare", "is ready", e2e.IsReady)
	if _, said, code := server.TryTroupe("", "drain", h.Name); code == 0 || !strings.Contains(said, "default/bare") {
		t.Errorf("drained a pod that nobody replaces: %d, %s", code, said)
	}
	log := make(chan string, 1)
	go func() {
		out, said, _ := server.TryTroupe("", "logs", "-f", before[0])
		log <- out + said
	}()
	began := time.Now()
	out := server.Troupe("drain", h.Name, "--force")
	took := time.Since(began)
	for _, want := range []string{"evicting pod default/" + before[0], "pod/" + before[0] + " evicted", "pod/bare evicted", "node/" + h.Name + " drained"} {
		if !strings.Contains(out, want) {
			t.Errorf("drain did not say %q: %s", want, out)
		}
	}
	if took < slowly {
		t.Errorf("drained in %s: %s takes %s to end", took, before[0], slowly)
	}
	if said := <-log; !strings.Contains(said, "got terminated") {
		t.Errorf("the log of %s: %s", before[0], said)
	}
	if running := e2e.Tasks(h); len(running) > 0 {
		t.Errorf("on %s, which is drained: %v", h.Name, running)
	}
	if there := append(on("slow"), on("web")...); len(there) > 0 {
		t.Errorf("on %s, which is drained: %v", h.Name, there)
	}
	t.Logf("drained in %s", took)
	server.Troupe("uncordon", h.Name)
	server.Troupe("delete", "deployment", "slow", "--wait=false")
	server.TroupeIn(e2e.PodManifest("bare", "troupe-test", nil), "apply", "-f", "-")
	if p := e2e.WaitPod(t, server, "bare", "is ready", e2e.IsReady); p.Spec.NodeName != h.Name {
		t.Errorf("%s has nothing, and a new pod is on %s", h.Name, p.Spec.NodeName)
	}
	server.Troupe("delete", "pod", "bare", "--wait=false")
}
