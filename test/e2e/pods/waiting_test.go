//go:build integration

package pods_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// reasonOf is why a pod's only container waits.
func reasonOf(p *corev1.Pod) string {
	if s := p.Status.ContainerStatuses; len(s) == 1 && s[0].State.Waiting != nil {
		return s[0].State.Waiting.Reason
	}
	return ""
}

// Each broken pod shows kubelet's waiting reason and names the cause, while other pods keep running.
func TestPodsThatCannotRun(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	checkOtherPods := e2e.StartCanary(t, h)
	noMount := []string{"volumes: [{name: v, hostPath: {path: /nowhere/at/all, type: Directory}}]"}
	mounted := strings.Replace(e2e.PodManifest("no-mount", "troupe-test", nil, noMount...), "args: []", "args: [], volumeMounts: [{name: v, mountPath: /v}]", 1)
	for name, q := range map[string]struct {
		manifest string
		reason   string // of its container, a regular expression
		events   string // among its events
	}{
		"no-image":   {strings.Replace(e2e.PodManifest("no-image", "no-such-image:1", nil), "IfNotPresent", "Never", 1), `^ErrImageNeverPull$`, `no-such-image:1`},
		"bad-name":   {e2e.PodManifest("bad-name", "Not:An:Image", nil), `^InvalidImageName$`, `Not:An:Image`},
		"no-command": {strings.Replace(e2e.PodManifest("no-command", "troupe-test", nil), "args: []", "command: [/no/such/command]", 1), `^(RunContainerError|CrashLoopBackOff)$`, `/no/such/command`},
		"no-mount":   {mounted, `^ContainerCreating$`, `(?s)FailedMount.*hostPath type check failed: /nowhere/at/all is not a directory`},
	} {
		h.TroupeIn(q.manifest, "apply", "-f", "-")
		e2e.WaitPod(t, h, name, "says why it does not run", func(p *corev1.Pod) bool { return regexp.MustCompile(q.reason).MatchString(reasonOf(p)) })
		lab.Eventually(t, e2e.Timeout, name+" has its event", func() error {
			if out := h.Troupe("describe", "pod", name); !regexp.MustCompile(q.events).MatchString(out) {
				return errors.New(out)
			}
			return nil
		})
	}
	checkOtherPods(t)
	// The pod starts by itself once the missing directory exists.
	h.TroupeIn(mounted, "delete", "-f", "-")
	dir := filepath.Join(h.Data, "appears")
	late := strings.ReplaceAll(mounted, "/nowhere/at/all", dir)
	h.TroupeIn(late, "apply", "-f", "-")
	e2e.WaitPod(t, h, "no-mount", "waits", func(p *corev1.Pod) bool { return reasonOf(p) == "ContainerCreating" })
	h.Exec("mkdir", dir)
	e2e.WaitPod(t, h, "no-mount", "runs", e2e.IsReady)

	stubborn := e2e.PodManifest("stubborn", "troupe-test", []string{"signals", "--ignore-term"})
	h.TroupeIn(stubborn, "apply", "-f", "-")
	e2e.WaitPod(t, h, "stubborn", "runs", e2e.IsReady)
	h.Troupe("delete", "pod", "stubborn", "no-image", "bad-name", "no-command", "no-mount") // waits for its SIGKILL
	checkOtherPods(t)
}

// Users can see why a container cannot start yet. The test also covers a container that waits for more
// input.
func TestStartsThatWait(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "busybox", "troupe-test")

	t.Run("a broken container does not block the others", func(t *testing.T) {
		h := h.For(t)
		h.TroupeIn(`apiVersion: v1
kind: Pod
metadata: {name: mixed}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, emptyDir: {}}]
  containers:
  - {name: right, image: troupe-test, imagePullPolicy: IfNotPresent}
  - name: address
    image: troupe-test
    imagePullPolicy: IfNotPresent
    args: [signals]
    env: [{name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
    volumeMounts: [{name: data, mountPath: /data, subPathExpr: "of/$(IP)"}]
  - name: path
    image: troupe-test
    imagePullPolicy: IfNotPresent
    args: [signals]
    env: [{name: DIR, value: /srv}]
    volumeMounts: [{name: data, mountPath: /data, subPathExpr: $(DIR)}]
  - name: late
    image: troupe-test
    imagePullPolicy: IfNotPresent
    args: [signals]
    env: [{name: DIR, valueFrom: {configMapKeyRef: {name: late, key: dir}}}]
    volumeMounts: [{name: data, mountPath: /data, subPathExpr: $(DIR)}]
  - name: variable
    image: troupe-test
    imagePullPolicy: IfNotPresent
    env: [{name: DIR, valueFrom: {secretKeyRef: {name: none, key: dir}}}]
  - {name: name, image: "Troupe Test", imagePullPolicy: IfNotPresent}
  - {name: absent, image: troupe-absent, imagePullPolicy: Never}
  - {name: command, image: troupe-test, imagePullPolicy: IfNotPresent, command: [/none]}
  - {name: user, image: troupe-test, imagePullPolicy: IfNotPresent, securityContext: {runAsNonRoot: true, runAsUser: 0}}
`, "apply", "-f", "-")
		// waitStates waits until each named container has that reason, or "runs".
		waitStates := func(want map[string]string) {
			t.Helper()
			e2e.WaitPod(t, h, "mixed", fmt.Sprintf("is %v", want), func(p *corev1.Pod) bool {
				for _, c := range p.Status.ContainerStatuses {
					state := "runs"
					if w := c.State.Waiting; w != nil {
						state = w.Reason
					} else if c.State.Terminated != nil {
						state = c.State.Terminated.Reason
					}
					if w := want[c.Name]; w != "" && w != state {
						return false
					}
				}
				return len(p.Status.ContainerStatuses) == 9
			})
		}
		waitStates(map[string]string{
			// "path" has an absolute subPath, "late" and "variable" lack their ConfigMap and Secret, and "user" would
			// run as root.
			"right": "runs", "address": "runs", "path": "CreateContainerConfigError", "late": "CreateContainerConfigError",
			"variable": "CreateContainerConfigError", "name": "InvalidImageName", "absent": "ErrImageNeverPull",
			"command": "CrashLoopBackOff", "user": "CreateContainerConfigError",
		})
		h.Troupe("create", "configmap", "late", "--from-literal=dir=sub")
		waitStates(map[string]string{"late": "runs", "path": "CreateContainerConfigError"})
		h.Troupe("delete", "pod", "mixed", "--now")
	})

	t.Run("an attach ends with its input", func(t *testing.T) {
		h := h.For(t)
		ctx, cancel := context.WithTimeout(t.Context(), e2e.Timeout)
		defer cancel()
		c := h.TroupeCommand(ctx, "run", "open", "--image=busybox", "--image-pull-policy=IfNotPresent", "--restart=Never",
			"--attach", "--stdin", "--leave-stdin-open", "--", "sh", "-c", "cat; echo closed")
		c.Stdin = strings.NewReader("abcd\n") // a partial line is logged only while a client is attached
		if out, err := c.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
		lab.Eventually(t, e2e.Timeout, "the container has read it", func() error {
			if log := h.Troupe("logs", "open"); log != "abcd\n" {
				return errors.New(log)
			}
			return nil
		})
		if p := e2e.Pod(t, h, "open"); p.Status.Phase != corev1.PodRunning {
			t.Errorf("the container is %s", e2e.ContainerStates(p))
		}
		h.Troupe("delete", "pod", "open", "--now")
	})

	// An at-most-once pod is killed when the agent stops renewing the node's lease. It must restart once, without
	// warnings, when the lease is back.
	t.Run("an at-most-once pod waits for its node's lease", func(t *testing.T) {
		h := h.For(t)
		once := strings.Replace(e2e.PodManifest("once", "troupe-test", nil), "{name: once}", `{name: once, annotations: {troupe.sh/at-most-once: "true"}}`, 1)
		h.TroupeIn(once, "apply", "-f", "-")
		before := e2e.WaitPod(t, h, "once", "is ready", e2e.IsReady)
		h.Kill()
		lab.Eventually(t, e2e.Timeout, "the container is killed when the lease expires", func() error {
			if run := e2e.Tasks(h); run[e2e.ContainerID(before)] != 0 {
				return fmt.Errorf("%v", run)
			}
			return nil
		})
		h.Up()
		after := e2e.WaitPod(t, h, "once", "is ready again", func(p *corev1.Pod) bool {
			return e2e.IsReady(p) && p.Status.ContainerStatuses[0].RestartCount > 0
		})
		c := after.Status.ContainerStatuses[0]
		if last := c.LastTerminationState.Terminated; c.RestartCount != 1 || last == nil || last.ExitCode != 137 {
			t.Errorf("%d restarts, the last after %+v; want one, after SIGKILL", c.RestartCount, last)
		}
		events, err := h.Client().CoreV1().Events("default").List(t.Context(), metav1.ListOptions{FieldSelector: "involvedObject.name=once"})
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range events.Items {
			if e.Type == corev1.EventTypeWarning {
				t.Errorf("event %s, %d times: %s", e.Reason, e.Count, e.Message)
			}
		}
	})
}
