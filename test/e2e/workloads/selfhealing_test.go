//go:build integration

package workloads_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// guardedManifest is a workload on the worker node that prints its configuration, and crashes if MODE is bad.
func guardedManifest(kind, name, mode string) string {
	return fmt.Sprintf(`---
apiVersion: apps/v1
kind: %s
metadata:
  name: %s
  annotations: {troupe.sh/rollback-on-failure: "true", troupe.sh/restart-on-config-change: "true"}
spec:
  selector: {matchLabels: {app: %[2]s}}
  template:
    metadata: {labels: {app: %[2]s}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {kubernetes.io/hostname: m2}
      containers:
      - name: c
        image: troupe-test:1
        command: [sh, -c, 'echo "mode $MODE greeting $GREETING"; [ $MODE = good ] || exit 7; exec troupe-test serve']
        env: [{name: MODE, value: %s}]
        envFrom: [{secretRef: {name: %[2]s}}]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
`, kind, name, mode)
}

const storedManifest = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: stored}
spec:
  selector: {matchLabels: {app: stored}}
  template:
    metadata: {labels: {app: stored}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: c
        image: troupe-test:1
        command: [sh, -c, 'echo run >> /data/runs; echo runs $(wc -l < /data/runs); exec troupe-test serve']
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}}]
`

func expectContains(t *testing.T, what, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(strings.Join(strings.Fields(got), " "), part) { // why wraps its lines
			t.Errorf("%s lacks %q:\n%s", what, part, got)
		}
	}
}

// TestSelfProtectingWorkloads runs its pods on a worker node, so that logs cross nodes.
func TestSelfProtectingWorkloads(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 1, 1, "--restart-backoff=1s") // one server (m1) and one worker (m2)
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	server := c.Hosts[0]
	t.Run("rollouts", func(t *testing.T) {
		for _, kind := range []string{"Deployment", "StatefulSet", "DaemonSet"} {
			t.Run(kind, func(t *testing.T) {
				t.Parallel()
				checkGuardedWorkload(t, server.For(t), kind)
			})
		}
	})
	t.Run("drain and rebalance", func(t *testing.T) { checkDrainAndRebalance(t, server.For(t)) })
}

// checkGuardedWorkload checks guardedManifest's two annotations: a changed Secret restarts the pods, and a
// crashing template is rolled back. The logs of deleted pods stay readable.
func checkGuardedWorkload(t *testing.T, h *lab.Host, kind string) {
	name := strings.ToLower(kind)
	workload := name + "/" + name
	h.Troupe("create", "secret", "generic", name, "--from-literal=GREETING=one")
	h.TroupeIn(guardedManifest(kind, name, "good"), "apply", "-f", "-")
	h.Troupe("rollout", "status", workload)
	first := e2e.WaitReady(t, h, name, 1)[0]
	waitFollowedLog := followLogs(t, h, workload)
	waitFollowedLog("mode good greeting one")

	h.Troupe("patch", "secret", name, "-p", `{"stringData": {"GREETING": "two"}}`)
	waitFollowedLog("mode good greeting two")
	h.Troupe("rollout", "status", workload)
	args := []string{"logs", first.Name}
	// A StatefulSet's new pod has the same name, so --deleted must select the old one.
	if kind == "StatefulSet" {
		args = append(args, "--deleted")
	}
	lab.Eventually(t, time.Minute, "the first pod is deleted", func() error {
		for _, pod := range e2e.Pods(t, h, name) {
			if pod.UID == first.UID {
				return fmt.Errorf("pod %s still exists", pod.Name)
			}
		}
		return nil
	})
	expectContains(t, "the deleted pod's log", h.Troupe(append(args, "--all-containers", "--prefix")...), "/c] mode good greeting one")
	if kind == "Deployment" {
		checkDeletedLogPermissions(t, h, first.Name)
	}

	h.TroupeIn(guardedManifest(kind, name, "bad"), "apply", "-f", "-")
	if out, _, code := h.TryTroupe("", "rollout", "status", workload); code != 1 {
		t.Errorf("rollout status of a failed rollout exited with %d:\n%s", code, out)
	}
	e2e.WaitOutput(t, h, "mode bad greeting two", "get", "events", "--field-selector=reason=RolledBack,involvedObject.name="+name)
	expectContains(t, "why", h.Troupe("why", workload), "was rolled back", "code 7", "mode bad greeting two")
	checkRollbackOutputNeedsLogs(t, h, name, workload)
	expectContains(t, "the list of why", h.Troupe("why"), "was rolled back")
	_, stderr, _ := h.TryTroupe("", "rollout", "status", workload)
	expectContains(t, "rollout status after the rollback", stderr, "was rolled back because")
	if pod := e2e.WaitReady(t, h, name, 1)[0]; pod.Spec.Containers[0].Env[0].Value != "good" {
		t.Errorf("pod %s has the failed template", pod.Name)
	}
	if log := waitFollowedLog("mode bad greeting two"); strings.Count(log, "greeting one") != 1 {
		t.Errorf("the followed log repeats lines:\n%s", log)
	}
	h.Troupe("delete", workload)
}

// checkRollbackOutputNeedsLogs checks that "troupe why" quotes the failed pod's log only to users who may read
// logs.
func checkRollbackOutputNeedsLogs(t *testing.T, h *lab.Host, name, workload string) {
	user := name + "-reader"
	credential := filepath.Join(t.TempDir(), user)
	h.Troupe("credential", "create", "--user", user, credential)
	h.Troupe("create", "role", user, "--verb=get,list", "--resource=pods,events,"+name+"s.apps")
	h.Troupe("create", "rolebinding", user, "--role="+user, "--user="+user)
	for _, args := range [][]string{{"why", workload, "-o", "json"}, {"why"}} {
		out := h.Troupe(append(args, "--credential", credential)...)
		expectContains(t, "why without pods/log", out, "was rolled back")
		if strings.Contains(out, "greeting") {
			t.Errorf("%v shows log lines to a user without pods/log:\n%s", args, out)
		}
	}
}

// checkDeletedLogPermissions checks that a deleted pod's log needs the permission pods/log. The plain Kubernetes API
// path must still report that the pod is not found.
func checkDeletedLogPermissions(t *testing.T, h *lab.Host, pod string) {
	h.Troupe("create", "role", "pods", "--verb=get", "--resource=pods")
	h.Troupe("create", "rolebinding", "pods", "--role=pods", "--user=no-logs")
	h.Troupe("create", "rolebinding", "view", "--clusterrole=view", "--user=viewer")
	expectContains(t, "the log for a user with view", h.Troupe("logs", pod, "--as=viewer"), "greeting one")
	// If a deleted pod's log is forbidden, the CLI prints the error of its first lookup: the pod is not found.
	for _, args := range [][]string{{"logs", pod, "--as=no-logs"}, {"logs", "never-existed"}, {"get", "--raw", "/api/v1/namespaces/default/pods/" + pod + "/log"}} {
		if out, stderr, code := h.TryTroupe("", args...); code != 1 || !strings.Contains(stderr, "not found") {
			t.Errorf("%v exited with %d: %s%s", args, code, out, stderr)
		}
	}
}

// followLogs returns a function that waits for a text in the workload's followed log, and returns that log.
func followLogs(t *testing.T, h *lab.Host, workload string) func(want string) string {
	out, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cmd := h.TroupeCommand(ctx, "logs", workload, "--all-pods", "--follow")
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() // it was killed
		out.Close()
	})
	return func(want string) string {
		t.Helper()
		var text []byte
		lab.Eventually(t, time.Minute, "the followed log has "+want, func() (err error) {
			if text, err = os.ReadFile(out.Name()); err == nil && !strings.Contains(string(text), want) {
				err = fmt.Errorf("it has:\n%s", text)
			}
			return err
		})
		return string(text)
	}
}

// checkDrainAndRebalance moves a pod with its local volume by a drain; "runs 2" proves that its data came along.
// "troupe rebalance" must then spread the other pods, even under a budget that allows no disruption.
func checkDrainAndRebalance(t *testing.T, h *lab.Host) {
	h.Troupe("cordon", "m1")
	h.TroupeIn(storedManifest+"---\n"+e2e.RCManifest("spread", 3, "troupe-test:1", "serve"), "apply", "-f", "-")
	h.Troupe("create", "poddisruptionbudget", "spread", "--selector=app=spread", "--min-available=2")
	e2e.WaitReady(t, h, "spread", 3)
	e2e.WaitOutput(t, h, "runs 1", "logs", "stored-0")
	_, stderr, _ := h.TryTroupe("", "drain", "m2", "--move-volumes", "--pod-selector=app=stored")
	expectContains(t, "a drain without a destination", stderr, "PVC default/data-stored-0 cannot move")
	h.Troupe("uncordon", "m1")

	expectContains(t, "drain", h.Troupe("drain", "m2", "--move-volumes", "--pod-selector=app=stored"), "PVC default/data-stored-0 moved to m1", "node/m2 drained")
	e2e.WaitOutput(t, h, "runs 2", "logs", "stored-0")
	h.Troupe("uncordon", "m2")

	h.Troupe("patch", "poddisruptionbudget", "spread", "--type=merge", "-p", `{"spec": {"minAvailable": 3}}`)
	expectContains(t, "the dry run", h.Troupe("rebalance", "--dry-run"), "would move from m2 to m1", "managed by a StatefulSet")
	expectContains(t, "rebalance", h.Troupe("rebalance"), "on m2 was replaced by")
	nodes := map[string]int{}
	for _, pod := range e2e.WaitReady(t, h, "spread", 3) {
		nodes[pod.Spec.NodeName]++
	}
	// m1 also runs stored-0, so one move leaves two pods on each node.
	if nodes["m1"] != 1 || nodes["m2"] != 2 {
		t.Errorf("pods by node after the rebalance: %v, want 1 on m1 and 2 on m2", nodes)
	}
}
