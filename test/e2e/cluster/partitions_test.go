//go:build integration

package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// unreachable is how long pods stay on an unreachable node in [TestNodeLossAndPartitions].
const unreachable = 5 * time.Second

// The subtests share three servers and two workers. A node counts as unreachable after "silence" without a heartbeat. A
// pod annotated at-most-once is killed when its node's "lease" expires, and is replaced only after that. startWriters
// (writes_test.go) writes and watches through each server in the background. Hosts[:3] are the servers. Voters(h, 3)
// succeeds once h reports a leader, three Raft voters and only Ready nodes.
func TestNodeLossAndPartitions(t *testing.T) {
	t.Parallel()
	dir := t.TempDir() // pods write there until the cluster is gone
	c := startCluster(t, 3, 2, fmt.Sprintf("silence: 3s, unreachable: %s, lease: 5s", unreachable))
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test", "busybox")
	}
	t.Run("two nodes, with pods of all kinds", func(t *testing.T) { c.forSubtest(t).twoNodesAreLost(dir) })
	c.Hosts[0].TroupeIn(e2e.WebManifest(5, "troupe-test"), "apply", "-f", "-")
	e2e.WaitReady(t, c.Hosts[0], "web", 5)
	t.Run("one way only", func(t *testing.T) { c.forSubtest(t).oneWayPartitions() })
	t.Run("the leader is isolated", func(t *testing.T) { c.forSubtest(t).leaderInMinority() })
	t.Run("one server comes back", func(t *testing.T) { c.forSubtest(t).serverWithoutQuorum() })
	t.Run("many nodes together", func(t *testing.T) { c.forSubtest(t).manyNodesUnreachable() })
}

// timestampManifest returns a Deployment of one pod, on a node with the given label. The pod keeps appending
// timestamps to a file in dir that is named after it.
func timestampManifest(name, label, dir, annotations, tolerations string) string {
	return fmt.Sprintf(`---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: 1
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}, annotations: {%[4]s}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {%[2]s: here}
      tolerations: [%[5]s]
      volumes: [{name: stamps, hostPath: {path: %[3]q}}]
      containers:
      - name: c
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, 'while true; do cat /proc/uptime >> /stamps/$HOSTNAME; sleep 0.05; done']
        volumeMounts: [{name: stamps, mountPath: /stamps}]
`, name, label, dir, annotations, tolerations)
}

// lifetime returns the first and last timestamp of a timestampManifest pod, in seconds. All lab hosts share one
// kernel, so the times are comparable.
func lifetime(dir, pod string) (first, last float64, err error) {
	b, err := os.ReadFile(filepath.Join(dir, pod))
	if err != nil {
		return 0, 0, err
	}
	for line := range strings.Lines(string(b)) {
		up, _, ok := strings.Cut(line, " ")
		at, err := strconv.ParseFloat(up, 64)
		if !ok || err != nil {
			continue // a truncated line
		}
		if first == 0 {
			first = at
		}
		last = at
	}
	if first == 0 {
		return 0, 0, fmt.Errorf("%s wrote nothing", pod)
	}
	return first, last, nil
}

// twoNodesAreLost freezes one node's agent, kills another's, and partitions both. Each node runs an
// at-most-once pod and an ordinary pod. One also runs pods with their own tolerations, and a bare pod.
func (c *fixture) twoNodesAreLost(dir string) {
	t, server := c.t, c.Hosts[0]
	frozen, dead := c.Hosts[3], c.Hosts[4]
	const (
		once  = `troupe.sh/at-most-once: "true"`
		soon  = "{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 0}"
		later = "{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 3600}"
	)
	server.Troupe("label", "node", frozen.Name, "a=here")
	server.Troupe("label", "node", dead.Name, "b=here")
	server.TroupeIn(timestampManifest("once-a", "a", dir, once, soon)+timestampManifest("once-b", "b", dir, once, soon)+
		timestampManifest("soon-a", "a", dir, "", soon)+timestampManifest("soon-b", "b", dir, "", soon)+
		timestampManifest("default", "b", dir, "", "")+timestampManifest("late", "b", dir, "", later)+
		"---\n"+e2e.PodManifest("bare", "troupe-test", nil, "nodeName: "+dead.Name, "tolerations: ["+soon+"]"), "apply", "-f", "-")
	replaced := []string{"once-a", "once-b", "soon-a", "soon-b", "default"}
	original := map[string]corev1.Pod{}
	for _, name := range append(slices.Clone(replaced), "late") {
		original[name] = e2e.WaitReady(t, server, name, 1)[0]
		lab.Eventually(t, e2e.Timeout, name+" writes", func() error {
			_, err := os.Stat(filepath.Join(dir, original[name].Name))
			return err
		})
	}
	e2e.WaitPod(t, server, "bare", "is ready", e2e.IsReady)
	// The server gets both labels only now, so that it runs the replacements and none of the originals.
	for _, at := range []string{"a=here", "b=here"} {
		server.Troupe("label", "node", server.Name, at)
	}

	lost := time.Now()
	thaw := c.freeze(frozen)
	dead.Kill()
	c.Net.Cut(frozen, dead)
	began := time.Now()
	replacement := map[string]corev1.Pod{}
	for _, name := range replaced {
		lab.Eventually(t, e2e.Timeout, name+" is replaced", func() error {
			all, err := e2e.TryPods(t, server, name)
			if err != nil {
				return err
			}
			if len(all) != 1 || all[0].UID == original[name].UID || !e2e.IsReady(&all[0]) {
				return fmt.Errorf("%d pods", len(all))
			}
			replacement[name] = all[0]
			return nil
		})
	}
	t.Logf("all replaced %s after the nodes were lost", time.Since(began))
	for _, name := range replaced {
		var begin, end float64
		lab.Eventually(t, e2e.Timeout, name+" writes", func() (err error) {
			if begin, _, err = lifetime(dir, replacement[name].Name); err == nil {
				_, end, err = lifetime(dir, original[name].Name)
			}
			if err == nil && end < begin && !strings.HasPrefix(name, "once") {
				err = errors.New("an ordinary pod has stopped on the unreachable node")
			}
			return err
		})
		t.Logf("%s: on %s until %.2f, on %s from %.2f", name, original[name].Spec.NodeName, end, replacement[name].Spec.NodeName, begin)
		if strings.HasPrefix(name, "once") && end >= begin {
			t.Errorf("%s ran twice for %.2f s", name, end-begin)
		}
	}
	// Both are stamped by the leader, in whole seconds.
	if soon, late := replacement["soon-b"].CreationTimestamp.Time, replacement["default"].CreationTimestamp.Time; late.Sub(lost) < unreachable || !soon.Before(late) {
		t.Errorf("the pod with tolerationSeconds 0 was replaced after %s; the one with the default of %s, which must wait that long, after %s", soon.Sub(lost), unreachable, late.Sub(lost))
	}
	bare := e2e.Pod(t, server, "bare")
	if bare.Status.Phase != corev1.PodFailed || bare.Status.Reason != "NodeLost" || bare.Spec.NodeName != dead.Name {
		t.Errorf("the bare pod is %s %s on %s, want Failed NodeLost on its node", bare.Status.Phase, bare.Status.Reason, bare.Spec.NodeName)
	}
	if all := e2e.Pods(t, server, "late"); len(all) != 1 || all[0].UID != original["late"].UID || all[0].DeletionTimestamp != nil || e2e.IsReady(&all[0]) {
		t.Errorf("the pod with a long toleration must stay, not Ready, but got: %+v", all)
	}

	c.Net.Heal()
	thaw()
	dead.Up()
	lab.Eventually(t, e2e.Timeout, "all are back", func() error { return c.Voters(server, 3) })
	if late := e2e.WaitReady(t, server, "late", 1)[0]; late.UID != original["late"].UID || late.Status.ContainerStatuses[0].RestartCount != 0 {
		t.Errorf("the pod with a long toleration was replaced or restarted: %s %s", late.Name, e2e.ContainerStates(&late))
	}
	lab.Eventually(t, e2e.Timeout, "the containers match the pods", func() error { return c.checkContainers() })
	for _, name := range replaced {
		if now := e2e.WaitReady(t, server, name, 1)[0]; now.UID != replacement[name].UID {
			t.Errorf("%s was replaced again", name)
		}
	}
	if p := e2e.Pod(t, server, "bare"); p.Status.Phase != corev1.PodFailed || p.UID != bare.UID {
		t.Errorf("the bare pod, when its node is back: %s on %s", p.Status.Phase, p.Spec.NodeName)
	}
	c.movesGracefully(server, dir, "once-a")
	server.Troupe("delete", "deployments", "--all")
	server.Troupe("delete", "pod", "bare")
}

// movesGracefully checks the orderly replacement of an at-most-once pod on another node.
func (c *fixture) movesGracefully(server *lab.Host, dir, name string) {
	t := c.t
	old := e2e.WaitReady(t, server, name, 1)[0]
	server.Troupe("cordon", old.Spec.NodeName)
	server.Troupe("delete", "pod", old.Name, "--wait=false")
	var next corev1.Pod
	lab.Eventually(t, e2e.Timeout, name+" runs elsewhere", func() error {
		all, err := e2e.TryPods(t, server, name)
		if err == nil && (len(all) != 1 || all[0].UID == old.UID || !e2e.IsReady(&all[0])) {
			err = fmt.Errorf("%d pods", len(all))
		}
		if err == nil {
			next = all[0]
		}
		return err
	})
	_, end, err := lifetime(dir, old.Name)
	if err != nil {
		t.Fatal(err)
	}
	lab.Eventually(t, e2e.Timeout, name+" writes", func() error {
		begin, _, err := lifetime(dir, next.Name)
		if err == nil && begin <= end {
			t.Errorf("%s ran on %s and %s for %.2f s", name, old.Spec.NodeName, next.Spec.NodeName, end-begin)
		}
		return err
	})
	server.Troupe("uncordon", old.Spec.NodeName)
}

// awaitMovedOff waits until all pods of web are ready, and none is on the given nodes.
func (c *fixture) awaitMovedOff(server *lab.Host, nodes ...*lab.Host) {
	c.t.Helper()
	lab.Eventually(c.t, e2e.Timeout, "web runs elsewhere", func() error {
		all, err := e2e.TryPods(c.t, server, "web")
		if err != nil {
			return err
		}
		if len(all) != 5 {
			return fmt.Errorf("%d pods", len(all))
		}
		for i := range all {
			p := &all[i]
			if !e2e.IsReady(p) || slices.ContainsFunc(nodes, func(h *lab.Host) bool { return h.Name == p.Spec.NodeName }) {
				return fmt.Errorf("%s on %s: %s", p.Name, p.Spec.NodeName, e2e.ContainerStates(p))
			}
		}
		return nil
	})
}

// heal ends all partitions and waits for the cluster to recover.
func (c *fixture) heal(server *lab.Host) {
	c.t.Helper()
	c.Net.Heal()
	lab.Eventually(c.t, e2e.Timeout, "all are back", func() error { return c.Voters(server, 3) })
	e2e.WaitReady(c.t, server, "web", 5)
	lab.Eventually(c.t, e2e.Timeout, "the containers match the pods", func() error { return c.checkContainers() })
}

// oneWayPartitions drops the outgoing packets of one node and the incoming packets of another. It then does the
// same to leaders.
func (c *fixture) oneWayPartitions() {
	t, servers := c.t, c.Hosts[:3]
	writers := startWriters(t, "one-way", servers...)
	writers.awaitProgress("at first", servers...)
	for _, s := range servers {
		c.Net.Drop(c.Hosts[3], s)
		c.Net.Drop(s, c.Hosts[4])
	}
	began := time.Now()
	c.awaitMovedOff(servers[0], c.Hosts[3], c.Hosts[4])
	t.Logf("replaced and ready after %s", time.Since(began))
	c.heal(servers[0])
	writers.awaitProgress("nodes were cut one way", servers...)

	for _, what := range []string{"cannot send", "cannot receive"} {
		leader := c.Leader(servers[0])
		rest := without(servers, leader)
		for _, s := range rest {
			if what == "cannot receive" {
				c.Net.Drop(s, leader)
			} else {
				c.Net.Drop(leader, s)
			}
		}
		began := time.Now()
		writers.awaitProgress("the leader "+what, rest...)
		t.Logf("the leader %s: written again after %s", what, time.Since(began))
		if now := c.Leader(rest[0]); now.Name == leader.Name {
			t.Errorf("the leader %s, and leads", what)
		}
		c.heal(rest[0])
		writers.awaitProgress("it is healed", servers...)
	}
	writers.stopAndVerify()
	c.checkWebReachable()
}

// leaderInMinority checks that a partitioned leader keeps its pods running and accepts no writes.
func (c *fixture) leaderInMinority() {
	t, servers := c.t, c.Hosts[:3]
	leader := c.Leader(servers[0])
	rest := without(servers, leader)
	ofLeader := func() []corev1.Pod {
		return slices.DeleteFunc(e2e.Pods(t, leader, "web"), func(p corev1.Pod) bool { return p.Spec.NodeName != leader.Name })
	}
	if n := len(e2e.Pods(t, leader, "web")); len(ofLeader()) == 0 { // an earlier partition moved the pods away: spread them again
		for _, replicas := range []int{0, n} {
			leader.Troupe("scale", "deployment", "web", fmt.Sprint("--replicas=", replicas))
			e2e.WaitReady(t, leader, "web", replicas)
		}
	}
	own := ofLeader()
	if len(own) == 0 {
		t.Fatalf("no pod of web is on %s", leader.Name)
	}
	ran := e2e.Tasks(leader)
	writers := startWriters(t, "minority", servers...)
	writers.awaitProgress("at first", servers...)
	c.Net.Cut(leader)
	writers.awaitProgress("the leader is cut off", rest...)
	if _, stderr, code := leader.TryTroupe("", "create", "configmap", "minority", "--from-literal=a=1", "--request-timeout=2s"); code == 0 {
		t.Errorf("an isolated leader accepted a write: %s", stderr)
	}
	c.awaitMovedOff(rest[0], leader)
	for _, p := range own {
		if host, err := e2e.Backend(leader, "http://"+p.Status.PodIP+":8080/"); err != nil || host != p.Name {
			t.Errorf("%s on the node that is cut off: %q, %v", p.Name, host, err)
		}
	}
	for id := range ran {
		if e2e.Tasks(leader)[id] != ran[id] {
			t.Errorf("%s does not run any more on the node that is cut off", id)
		}
	}
	c.heal(rest[0])
	writers.awaitProgress("it is healed", servers...)
	writers.stopAndVerify()
	for _, h := range servers {
		if out := h.Troupe("get", "configmap", "minority", "--ignore-not-found", "-o", "name"); out != "" {
			t.Errorf("the isolated leader's rejected write is on %s", h.Name)
		}
	}
}

// serverWithoutQuorum stops all servers and starts one. That server runs its previous pods, including those that have
// exited in the meantime.
func (c *fixture) serverWithoutQuorum() {
	t, servers := c.t, c.Hosts[:3]
	all, s := e2e.Pods(t, servers[0], "web"), servers[0]
	for _, h := range servers {
		if slices.ContainsFunc(all, func(p corev1.Pod) bool { return p.Spec.NodeName == h.Name }) {
			s = h
		}
	}
	own := slices.DeleteFunc(e2e.Pods(t, s, "web"), func(p corev1.Pod) bool { return p.Spec.NodeName != s.Name })
	if len(own) == 0 {
		t.Fatalf("no pod of web is on %s", s.Name)
	}
	for _, h := range servers {
		h.Kill()
	}
	for i := range own {
		s.Ctr("tasks", "kill", "--signal", "SIGKILL", e2e.ContainerID(&own[i]))
	}
	if out, _, code := s.TryUp("--wait=1s"); code == 0 {
		t.Errorf("one of three servers is up without the others: %s", out)
	}
	for _, p := range own {
		lab.Eventually(t, e2e.Timeout, p.Name+" responds on a server without quorum", func() error {
			host, err := e2e.Backend(s, "http://"+p.Status.PodIP+":8080/")
			if err == nil && host != p.Name {
				err = errors.New(host)
			}
			return err
		})
	}
	for _, h := range without(servers, s) {
		h.Up()
	}
	c.heal(s)
	for _, p := range own {
		if now := e2e.Pod(t, s, p.Name); now.UID != p.UID {
			t.Errorf("%s was replaced", p.Name)
		}
	}
}

// manyNodesUnreachable checks that no pod is replaced while many nodes are unreachable together, not even a pod
// that does not tolerate an unreachable node.
func (c *fixture) manyNodesUnreachable() {
	t, servers := c.t, c.Hosts[:3]
	leader := c.Leader(servers[0])
	// "Many" is at least three nodes, and more than a third of all. Evictions are then suspended for five minutes.
	cut := []*lab.Host{without(servers, leader)[0], c.Hosts[3], c.Hosts[4]}
	leader.Troupe("patch", "deployment", "web", "-p",
		`{"spec":{"template":{"spec":{"tolerations":[{"key":"node.kubernetes.io/unreachable","operator":"Exists","effect":"NoExecute","tolerationSeconds":0}]}}}}`)
	leader.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
	before := e2e.Identities(e2e.WaitReady(t, leader, "web", 5))
	c.Net.Cut(cut...)
	lab.Eventually(t, e2e.Timeout, "all of them are not ready", func() error {
		for _, h := range cut {
			n, err := leader.Client().CoreV1().Nodes().Get(t.Context(), h.Name, metav1.GetOptions{})
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
				return c.Type == corev1.NodeReady && c.Status == corev1.ConditionUnknown
			}) {
				return errors.New(h.Name + " is ready")
			}
		}
		return nil
	})
	// Six seconds outlast even the cluster's default toleration, the constant unreachable.
	lab.Never(t, 6*time.Second, "nothing is replaced", func() error {
		all, err := e2e.TryPods(t, leader, "web")
		if err != nil && !apierrors.IsServiceUnavailable(err) { // a leader of two servers may change
			return err
		}
		for i := range all {
			if _, ok := before[all[i].Name]; !ok || all[i].DeletionTimestamp != nil {
				return fmt.Errorf("%s of %s", all[i].Name, all[i].Spec.NodeName)
			}
		}
		return nil
	})
	c.heal(leader)
	if out := leader.Troupe("get", "events", "-A"); !strings.Contains(out, "many nodes became unreachable at the same time") {
		t.Errorf("the events do not say why: %s", out)
	}
	e2e.CheckUnchanged(t, "many nodes were unreachable", before, e2e.Identities(e2e.WaitReady(t, leader, "web", 5)))
	c.checkWebReachable()
}
