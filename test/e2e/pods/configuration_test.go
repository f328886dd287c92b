//go:build integration

package pods_test

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// configured is a pod that takes a ConfigMap, a Secret and its labels as files,
// and one key of the ConfigMap into its environment.
const configured = `apiVersion: v1
kind: Pod
metadata: {name: game, labels: {level: "1"}}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {fsGroup: 4711}
  containers:
  - name: c
    image: busybox
    imagePullPolicy: IfNotPresent
    command: [sh, -c, "sleep 100000"]
    env:
    - {name: LIVES, valueFrom: {configMapKeyRef: {name: game, key: lives}}}
    - {name: MEMORY, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}
    resources: {limits: {memory: 64Mi}}
    volumeMounts:
    - {name: game, mountPath: /game}
    - {name: game, mountPath: /lives, subPath: lives}
    - {name: all, mountPath: /all}
  volumes:
  - {name: game, configMap: {name: game}}
  - name: all
    projected:
      sources:
      - secret: {name: key, items: [{key: password, path: key/password, mode: 0400}]}
      - downwardAPI: {items: [{path: level, fieldRef: {fieldPath: "metadata.labels['level']"}}]}
`

// awaitEvent waits until the pod has an event with the reason and message.
func awaitEvent(t *testing.T, h *lab.Host, pod, reason, message string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, "pod "+pod+" has an event "+reason, func() error {
		out := h.Troupe("get", "events", "--field-selector", "involvedObject.name="+pod+",reason="+reason, "-o", "jsonpath={.items[*].message}")
		if !strings.Contains(out, message) {
			return fmt.Errorf("it has %q, want %q", out, message)
		}
		return nil
	})
}

// awaitExecOutput waits until a command in the pod prints want.
func awaitExecOutput(t *testing.T, h *lab.Host, pod, want string, command ...string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, fmt.Sprintf("%s prints %q", command, want), func() error {
		if out := h.Troupe(append([]string{"exec", pod, "--"}, command...)...); strings.TrimSpace(out) != want {
			return fmt.Errorf("it prints %q", out)
		}
		return nil
	})
}

// A pod waits for its missing ConfigMap and Secret. Once it runs, its volumes follow their changes, while
// variables and subPath mounts change only when the container restarts. The Secret must never be on disk in plain
// text.
func TestConfigurationReachesAPodThatRuns(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{}, "busybox") // with a private containerd, whose files are searched too
	h.TroupeIn(configured, "apply", "-f", "-")
	e2e.WaitPod(t, h, "game", "waits for its volumes", func(p *corev1.Pod) bool {
		s := p.Status.ContainerStatuses
		return len(s) == 1 && s[0].State.Waiting != nil && s[0].State.Waiting.Reason == "ContainerCreating"
	})
	awaitEvent(t, h, "game", "FailedMount", `MountVolume.SetUp failed for volume "game" : configmap "game" not found`)
	awaitEvent(t, h, "game", "FailedMount", `MountVolume.SetUp failed for volume "all" : secret "key" not found`)
	const password, another = "a very secret word", "another very secret word"
	h.Troupe("create", "secret", "generic", "key", "--from-literal=password="+password)
	h.Troupe("create", "configmap", "game", "--from-literal=color=purple")
	e2e.WaitPod(t, h, "game", "waits for a key", func(p *corev1.Pod) bool {
		s := p.Status.ContainerStatuses[0].State.Waiting
		return s != nil && s.Reason == "CreateContainerConfigError" && s.Message == "couldn't find key lives in ConfigMap default/game"
	})
	awaitEvent(t, h, "game", "Failed", "Error: couldn't find key lives in ConfigMap default/game")
	h.Troupe("patch", "configmap", "game", "-p", `{"data":{"lives":"3"}}`)
	before := e2e.WaitPod(t, h, "game", "runs", e2e.IsReady)

	awaitExecOutput(t, h, "game", "3 64", "sh", "-c", "echo $LIVES $MEMORY")
	awaitExecOutput(t, h, "game", "3 purple 3", "sh", "-c", "echo $(cat /game/lives) $(cat /game/color) $(cat /lives)")
	awaitExecOutput(t, h, "game", password+" 1", "sh", "-c", "echo $(cat /all/key/password) $(cat /all/level)")
	// fsGroup sets the file's group, and adds the group's read permission to the mode 0400.
	awaitExecOutput(t, h, "game", "440 4711", "stat", "-L", "-c", "%a %g", "/all/key/password")
	if out := h.Troupe("exec", "game", "--", "sh", "-c", "grep ' /all ' /proc/mounts"); !strings.HasPrefix(out, "tmpfs /all tmpfs ro,") {
		t.Errorf("the Secret is mounted as %s", out)
	}
	if _, stderr, code := h.TryTroupe("", "exec", "game", "--", "sh", "-c", "echo x > /game/lives"); code == 0 || !strings.Contains(stderr, "Read-only file system") {
		t.Errorf("the ConfigMap volume must be read-only: exit code %d: %s", code, stderr)
	}
	assertNotOnDisk(t, h.Data, password)

	h.Troupe("patch", "configmap", "game", "-p", `{"data":{"lives":"4","color":null,"sound":"on"}}`)
	h.Troupe("patch", "secret", "key", "-p", `{"stringData":{"password":"`+another+`"}}`)
	h.Troupe("label", "pod", "game", "level=2", "--overwrite")
	awaitExecOutput(t, h, "game", "lives sound 4 on", "sh", "-c", "echo $(ls /game) $(cat /game/lives) $(cat /game/sound)")
	awaitExecOutput(t, h, "game", another+" 2", "sh", "-c", "echo $(cat /all/key/password) $(cat /all/level)")
	awaitExecOutput(t, h, "game", "3 3", "sh", "-c", "echo $LIVES $(cat /lives)") // unchanged, as in Kubernetes

	h.Kill()
	h.Up()
	h.Troupe("patch", "configmap", "game", "-p", `{"data":{"lives":"5"}}`)
	awaitExecOutput(t, h, "game", "5", "cat", "/game/lives")
	e2e.CheckUnchanged(t, "its configuration changed and its agent was killed", e2e.Identities([]corev1.Pod{*before}), e2e.Identities([]corev1.Pod{*e2e.Pod(t, h, "game")}))

	// A restarted container gets the current values.
	h.Ctr("tasks", "kill", "-s", "SIGKILL", e2e.ContainerID(before))
	e2e.WaitPod(t, h, "game", "runs again", func(p *corev1.Pod) bool {
		return e2e.IsReady(p) && p.Status.ContainerStatuses[0].RestartCount == 1
	})
	awaitExecOutput(t, h, "game", "5 5", "sh", "-c", "echo $LIVES $(cat /lives)")

	h.Troupe("patch", "configmap", "game", "-p", `{"immutable":true}`)
	if _, stderr, code := h.TryTroupe("", "patch", "configmap", "game", "-p", `{"data":{"lives":"6"}}`); code == 0 || !strings.Contains(stderr, "field is immutable when `immutable` is set") {
		t.Errorf("an immutable ConfigMap was patched: code %d: %s", code, stderr)
	}

	h.Reboot()
	h.Up()
	e2e.WaitPod(t, h, "game", "runs after a reboot", func(p *corev1.Pod) bool {
		return e2e.IsReady(p) && p.Status.ContainerStatuses[0].RestartCount > 1
	})
	awaitExecOutput(t, h, "game", another+" 2", "sh", "-c", "echo $(cat /all/key/password) $(cat /all/level)")
	assertNotOnDisk(t, h.Data, another)
	h.Troupe("delete", "pod", "game")
	e2e.WaitDeleted(t, h, "game")
}

// assertNotOnDisk fails if a file on disk under dir contains text.
func assertNotOnDisk(t *testing.T, dir, text string) {
	t.Helper()
	files := 0
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil // deleted during the walk
		}
		var st unix.Statfs_t
		switch {
		case e.IsDir():
			if unix.Statfs(path, &st) == nil && st.Type == unix.TMPFS_MAGIC {
				return fs.SkipDir
			}
		case e.Type().IsRegular():
			files++
			if b, err := os.ReadFile(path); err == nil && bytes.Contains(b, []byte(text)) {
				t.Errorf("%s holds the Secret", path)
			}
		}
		return nil
	})
	if err != nil || files == 0 {
		t.Errorf("searched %d files, %v", files, err)
	}
}
