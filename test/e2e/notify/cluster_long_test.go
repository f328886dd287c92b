//go:build integration && long

package notify_test

import (
	"flag"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

var quietFor = flag.Duration("quiet-for", 3*time.Minute, "how long TestAHealthyClusterSendsNoMessage keeps changing the cluster")

// watchCluster adds two notification destinations, which lead to one recording webhook (notify_test.go). "ops" gets a
// message when a problem begins or ends, and "alive" gets a ping every 20 s.
func watchCluster(t *testing.T, c *lab.Cluster) *receiver {
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	r := startReceiver(t, c.Hosts...)
	c.Hosts[0].Troupe("notify", "add", "ops", receiverURL)
	c.Hosts[0].Troupe("notify", "add", "alive", receiverURL, "--format=ping", "--interval=20s")
	return r
}

func (r *receiver) waitMessage(t *testing.T, messageType, name string) (found notify.Message) {
	t.Helper()
	lab.Eventually(t, 2*e2e.Timeout, "a message of the type "+messageType+" about "+name, func() error {
		all := r.received()
		for _, found = range all {
			if found.Type == messageType && found.Object.Name == name {
				return nil
			}
		}
		return fmt.Errorf("received %+v", all)
	})
	t.Logf("%+v", found)
	return found
}

// There are two causes: a crashing workload, and the loss of the leader's node with four workloads on it. Each gets one
// message when it begins and one when it ends, which makes four. The change of leader may repeat one of them.
func TestOneMessagePerCauseAcrossLeaders(t *testing.T) {
	t.Parallel()
	// The cluster has three servers (m1, m2, m3) and no workers. A node counts as unreachable after 20 s without a
	// heartbeat.
	c := e2e.StartDetectingCluster(t, 3, 0, "silence: 20s, election: 2s")
	r := watchCluster(t, c)
	lost := c.Leader(c.Hosts[0])
	h := c.Hosts[(slices.Index(c.Hosts, lost)+1)%len(c.Hosts)]
	applyOn := func(node *lab.Host, manifest string) {
		h.TroupeIn(manifest+"      nodeSelector: {kubernetes.io/hostname: "+node.Name+"}\n", "apply", "-f", "-")
	}
	applyOn(h, strings.Replace(e2e.RCManifest("crash", 1, "troupe-test:1", "sh", "-c", "echo password-$((6*7)); exit 1"), "args:", "command:", 1))
	for i := range 4 {
		applyOn(lost, e2e.RCManifest(fmt.Sprint("app", i), 3, "troupe-test:1", "serve"))
		e2e.WaitReady(t, h, fmt.Sprint("app", i), 3)
	}

	// "password-42" appears only in the container's log. The message must omit it, but name a command that shows it.
	crash := r.waitMessage(t, notify.TypeProblem, "crash")
	if strings.Contains(fmt.Sprint(crash), "password-42") || crash.NextStep == "" {
		t.Errorf("the message has the container's log, or no next step: %+v", crash)
	}
	e2e.WaitOutput(t, h, "password-42", strings.Fields(crash.Command)[1:]...)

	c.Net.Cut(lost)
	node := r.waitMessage(t, notify.TypeProblem, lost.Name)
	if node.AffectedCount < 4 || node.Cluster != crash.Cluster {
		t.Errorf("the message lacks the node's workloads, or names another cluster: %+v", node)
	}
	h.Troupe("delete", "rc", "crash")
	r.waitPing(t, r.pings.Load()+1) // leaves time for messages about the node's pods

	c.Net.Heal()
	if m := r.waitMessage(t, notify.TypeResolved, "crash"); m.Incident != crash.Incident || !m.Deleted {
		t.Errorf("got %+v", m)
	}
	if m := r.waitMessage(t, notify.TypeResolved, lost.Name); m.Incident != node.Incident || m.Deleted {
		t.Errorf("got %+v", m)
	}
	all, ids := r.received(), map[string]bool{}
	for _, m := range all {
		ids[m.ID] = true
	}
	if len(ids) != 4 || len(all) > 5 {
		t.Errorf("want 4 messages and at most one repetition, got %+v", all)
	}
}

const healthyApps = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: m1}
      containers: [{name: c, image: "troupe-test:1", args: [serve], volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
`

// Routine operations must not be reported as problems: drains, scaling, rollouts, CronJobs and scale to zero.
func TestAHealthyClusterSendsNoMessage(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 3, 0)
	r, h := watchCluster(t, c), c.Hosts[0]
	web := e2e.WithLongShutdown(e2e.WebManifest(3, "troupe-test:1"))
	idle := strings.ReplaceAll(e2e.WebManifest(1, "troupe-test:1"), "web", "idle")
	h.TroupeIn(web+"---\n"+idle+"---\n"+healthyApps, "apply", "-f", "-")
	h.Troupe("annotate", "deployment", "idle", "troupe.sh/scale-to-zero-after=5s")
	h.Troupe("create", "cronjob", "tick", "--image=troupe-test:1", "--schedule=* * * * *", "--", "sh", "-c", "true")
	h.Troupe("create", "ingress", "web", "--rule=/*=web:80", "--rule=/idle*=idle:80")
	site := "http://" + h.Addr.String() + "/"
	e2e.WaitHTTP(t, h, site)
	go requestPeriodically(t, h.HTTP(), site)

	quiet := func(d time.Duration) {
		t.Helper()
		lab.Never(t, d, "a healthy cluster sends no message", func() error {
			if all := r.received(); len(all) > 0 {
				return fmt.Errorf("received %+v", all)
			}
			return nil
		})
	}
	rollOut := func(name string) {
		h.Troupe("rollout", "restart", "deployment", name)
		h.Troupe("rollout", "status", "deployment", name)
	}
	for round, start := 0, time.Now(); time.Since(start) < *quietFor; round++ {
		drained := c.Hosts[1+round%2].Name
		h.Troupe("drain", drained, "--ignore-daemonsets")
		for step, cordoned := 0, time.Now(); time.Since(cordoned) < 90*time.Second; step++ { // long enough for a message
			h.Troupe("scale", "deployment", "web", fmt.Sprint("--replicas=", 2+step%3))
			rollOut("web")
			rollOut("db")
			quiet(5 * time.Second)
		}
		h.Troupe("uncordon", drained)
		e2e.WaitOutput(t, h, "Sleeping", "get", "deployment", "idle")
		e2e.WaitHTTP(t, h, "http://"+h.Troupe("get", "service", "idle", "-o", "jsonpath={.spec.clusterIP}"))
	}
	r.waitPing(t, r.pings.Load()) // the checks did run
	quiet(time.Second)
	h.Troupe("notify", "test", "ops")
}

func requestPeriodically(t *testing.T, client *http.Client, url string) {
	for tick := time.Tick(200 * time.Millisecond); t.Context().Err() == nil; <-tick {
		if resp, err := client.Get(url); err == nil {
			resp.Body.Close()
		}
	}
}
