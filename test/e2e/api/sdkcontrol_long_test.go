//go:build integration && long

package api_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const sdkDatabase = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: db
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, "echo started; exec sleep 3600"]
        volumeMounts: [{name: data, mountPath: /data}, {name: wal, mountPath: /wal}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
  - metadata: {name: wal}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
`

const sdkTenantPod = `apiVersion: v1
kind: Pod
metadata: {name: tenant}
spec:
  serviceAccountName: editor
  restartPolicy: Never
  terminationGracePeriodSeconds: 0
  volumes: [{name: program, hostPath: {path: %q}}]
  containers:
  - {name: c, image: busybox, imagePullPolicy: IfNotPresent, command: [/tenant], volumeMounts: [{name: program, mountPath: /tenant}]}
`

// startSDKCluster starts the server m1 and the worker m2, with a backup repository, and with
// sdkDatabase running on m1.
func startSDKCluster(t *testing.T, namespace string) *lab.Host {
	t.Helper()
	h := e2e.StartCluster(t, 1, 1).Hosts[0]
	h.LoadImages("busybox")
	h.Troupe("volume", "repository", "default", filepath.Join(h.Dir, "backups"))
	h.Troupe("create", "namespace", "team")
	h.Troupe("cordon", "m2")
	h.TroupeIn(sdkDatabase, "apply", "-n", namespace, "-f", "-")
	waitForDatabase(t, e2e.DialSDK(t, h), namespace)
	h.Troupe("uncordon", "m2")
	return h
}

func sdkContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 2*e2e.Timeout)
	t.Cleanup(cancel)
	return ctx
}

func waitForDatabase(t *testing.T, c *sdk.Client, namespace string) *corev1.Pod {
	t.Helper()
	pod, err := sdk.For[*corev1.Pod](c).Namespace(namespace).WaitCondition(sdkContext(t), "db-0", "Ready")
	requireError(t, err, nil)
	return pod
}

// requireError stops the test unless err matches want, which can be nil.
func requireError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got error %v, want %v", err, want)
	}
}

func errorFrom[T any](_ T, err error) error { return err }

func runGo(t *testing.T, args ...string) {
	t.Helper()
	root, err := lab.Root()
	requireError(t, err, nil)
	if out, err := exec.CommandContext(t.Context(), "go", append([]string{"-C", root}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("go %v: %v\n%s", args, err, out)
	}
}

func shell(script string) sdk.ExecOptions {
	return sdk.ExecOptions{Command: []string{"sh", "-ec", script}}
}

// requireOutput runs a script in the pod team/db-0.
func requireOutput(t *testing.T, c *sdk.Client, script, want string) {
	t.Helper()
	var out strings.Builder
	o := shell(script)
	o.Stdout, o.Stderr = &out, &out
	if err := c.Exec(sdkContext(t), "team", "db-0", o); err != nil || out.String() != want {
		t.Fatalf("%s: got %q, %v; want %q", script, out.String(), err, want)
	}
}

// The SDK's examples need a cluster, so they have "Prints:" comments, which "go test" ignores. This test turns
// those into "Output:" comments and runs the examples.
func TestSDKExamples(t *testing.T) {
	t.Parallel()
	h := startSDKCluster(t, "default")
	root, err := lab.Root()
	requireError(t, err, nil)
	source, err := os.ReadFile(filepath.Join(root, "sdk", "example_test.go"))
	requireError(t, err, nil)
	runnable := strings.NewReplacer("// Prints:", "// Output:", "/run/troupe/troupe.sock", h.Socket).Replace(string(source))
	file, program := filepath.Join(t.TempDir(), "example_test.go"), filepath.Join(t.TempDir(), "examples")
	requireError(t, os.WriteFile(file, []byte(runnable), 0o600), nil)
	runGo(t, "test", "-vet=off", "-c", "-o", program, file)

	out, err := h.Command(sdkContext(t), "env", "KUBECONFIG="+e2e.Kubeconfig(t, h), program, "-test.v").CombinedOutput()
	passed, want := bytes.Count(out, []byte("--- PASS")), strings.Count(runnable, "// Output:")
	if err != nil || passed == 0 || passed != want {
		t.Errorf("%d of %d examples passed: %v\n%s", passed, want, err, out)
	}
}

func TestSDKControlsTheCluster(t *testing.T) {
	t.Parallel()
	h := startSDKCluster(t, "team")
	for account, role := range map[string]string{"editor": "edit", "viewer": "view"} {
		h.Troupe("-n", "team", "create", "serviceaccount", account)
		h.Troupe("-n", "team", "create", "rolebinding", account, "--clusterrole", role, "--serviceaccount", "team:"+account)
	}
	// The first step moves the pod to the worker, so the server relays the streams of the others.
	t.Run("volumes", func(t *testing.T) { checkSDKVolumes(t, h.For(t)) })
	t.Run("exec", func(t *testing.T) { checkSDKExec(t, h.For(t)) })
	t.Run("roles", func(t *testing.T) { checkSDKRoles(t, h.For(t)) })
	t.Run("tokens", func(t *testing.T) { checkSDKTokens(t, h.For(t)) })
	t.Run("logs", func(t *testing.T) { checkSDKLogs(t, h.For(t)) })
}

// checkSDKVolumes backs up, restores and moves a local volume. The first restore finds no backup, and the cancellation
// conflicts because no operation is running.
func checkSDKVolumes(t *testing.T, h *lab.Host) {
	c := e2e.DialSDK(t, h)
	// Volume operations must ignore this idempotency key, which can identify only a single write.
	ctx := sdk.WithID(sdkContext(t), "not-for-volumes")
	const claim = "data-db-0"
	requireError(t, errorFrom(c.RestoreVolume(ctx, "team", claim, sdk.RestoreOptions{})), sdk.ErrNotFound)
	requireError(t, errorFrom(c.BackUpVolume(ctx, "team", "missing", sdk.BackupOptions{})), sdk.ErrNotFound)
	requireError(t, errorFrom(c.BackUpVolume(ctx, "team", claim, sdk.BackupOptions{Keep: -1})), sdk.ErrBadRequest)
	requireError(t, errorFrom(c.VolumeBackups(ctx, "team", claim, "missing")), sdk.ErrNotFound)
	requireError(t, errorFrom(c.CancelVolumeOperation(ctx, "team", claim)), sdk.ErrConflict)
	_, err := c.MoveVolume(ctx, "team", claim, sdk.MoveOptions{Node: "m9"})
	if failure, ok := errors.AsType[*sdk.VolumeError](err); !ok || failure.Operation != "move" {
		t.Errorf("a move to an unknown node returned %v, want a VolumeError", err)
	}

	requireOutput(t, c, "echo first >/data/file; echo log >/wal/file", "")
	first, err := c.BackUpVolume(ctx, "team", claim, sdk.BackupOptions{})
	requireError(t, err, nil)
	if first.Warning == "" {
		t.Error("a backup on the volume's own node has no warning")
	}
	requireOutput(t, c, "echo second >/data/file", "")
	requireError(t, errorFrom(c.BackUpVolume(ctx, "team", claim, sdk.BackupOptions{})), nil)
	requireError(t, errorFrom(c.RestoreVolume(ctx, "team", claim, sdk.RestoreOptions{Backup: first.Backup})), nil)
	waitForDatabase(t, c, "team")
	requireOutput(t, c, "cat /data/file", "first\n")

	// The pod needs both of its PVCs on one node, so moving data-db-0 also moves wal-db-0.
	moved, err := c.MoveVolume(ctx, "team", claim, sdk.MoveOptions{Node: "m2"})
	requireError(t, err, nil)
	if node := waitForDatabase(t, c, "team").Spec.NodeName; len(moved) != 2 || node != "m2" {
		t.Errorf("%d PVCs moved and the pod is on %s, want 2 and m2", len(moved), node)
	}
	requireOutput(t, c, "cat /data/file /wal/file", "first\nlog\n")
}

func checkSDKExec(t *testing.T, h *lab.Host) {
	c, ctx := e2e.DialSDK(t, h), sdkContext(t)
	input := make([]byte, 8<<20)
	rand.Read(input)
	var stdout, stderr bytes.Buffer
	o := shell("cat; echo done >&2; exit 7")
	o.Stdin, o.Stdout, o.Stderr = bytes.NewReader(input), &stdout, &stderr
	err := c.Exec(ctx, "team", "db-0", o)
	if exit, ok := errors.AsType[*sdk.ExitError](err); !ok || exit.Code != 7 {
		t.Errorf("got %v, want exit code 7", err)
	}
	if !bytes.Equal(stdout.Bytes(), input) || stderr.String() != "done\n" {
		t.Errorf("cat returned %d of %d bytes, and stderr is %q", stdout.Len(), len(input), stderr.String())
	}

	o = shell("true") // exits without reading its input
	o.Stdin = bytes.NewReader(input)
	requireError(t, c.Exec(ctx, "team", "db-0", o), nil)

	sizes := make(chan sdk.TerminalSize, 1)
	sizes <- sdk.TerminalSize{Width: 91, Height: 33}
	o = shell(`until [ "$(stty size)" = "33 91" ]; do sleep 1; done`)
	o.TTY, o.Resize = true, sizes
	requireError(t, c.Exec(ctx, "team", "db-0", o), nil)

	o = shell("cat")
	o.Stdin = iotest.ErrReader(os.ErrPermission)
	requireError(t, c.Exec(ctx, "team", "db-0", o), os.ErrPermission)

	requireError(t, c.Exec(ctx, "team", "missing", shell("true")), sdk.ErrNotFound)
	requireError(t, c.Exec(ctx, "team", "db-0", sdk.ExecOptions{}), sdk.ErrBadRequest)
	err = c.Exec(ctx, "team", "db-0", sdk.ExecOptions{Command: []string{"/missing"}})
	if _, ok := errors.AsType[*sdk.Error](err); !ok {
		t.Errorf("a missing program returned %v, want an Error", err)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	o = shell("echo running; sleep 600")
	o.Stdout = onWrite(cancel)
	err = c.Exec(ctx, "team", "db-0", o)
	requireError(t, err, context.Canceled)
	requireError(t, err, sdk.ErrOutcomeUnknown)
}

type onWrite func()

func (f onWrite) Write(b []byte) (int, error) {
	f()
	return len(b), nil
}

func checkSDKRoles(t *testing.T, h *lab.Host) {
	ctx := sdkContext(t)
	dial := func(transport sdk.Transport) *sdk.Client {
		transport.Dial = func(ctx context.Context) (net.Conn, error) { return h.Dial(ctx, "unix", h.Socket) }
		c, err := sdk.DialTransport(transport)
		requireError(t, err, nil)
		t.Cleanup(func() { c.Close() })
		return c
	}
	withToken := func(token string) *sdk.Client {
		return dial(sdk.Transport{Authorization: func(context.Context) (string, error) { return "Bearer " + strings.TrimSpace(token), nil }})
	}
	editor := withToken(h.Troupe("-n", "team", "create", "token", "editor"))
	viewer := dial(sdk.Transport{Impersonate: http.Header{"Impersonate-User": {"system:serviceaccount:team:viewer"}}})

	requireOutput(t, editor, "hostname", "db-0\n")
	requireError(t, errorFrom(viewer.Logs(ctx, "team", "db-0", corev1.PodLogOptions{})), nil)
	requireError(t, viewer.Exec(ctx, "team", "db-0", shell("true")), sdk.ErrForbidden)
	requireError(t, withToken("invalid").Exec(ctx, "team", "db-0", shell("true")), sdk.ErrUnauthorized)
	requireError(t, errorFrom(editor.Logs(ctx, "default", "db-0", corev1.PodLogOptions{})), sdk.ErrForbidden)
	requireError(t, sdk.For[*corev1.Pod](editor).Namespace("default").WaitDeleted(ctx, "db-0"), sdk.ErrForbidden)
	requireError(t, errorFrom(editor.BackUpVolume(ctx, "team", "data-db-0", sdk.BackupOptions{})), sdk.ErrForbidden)
	requireError(t, errorFrom(editor.RestoreVolume(ctx, "team", "data-db-0", sdk.RestoreOptions{})), sdk.ErrForbidden)
	requireError(t, errorFrom(editor.MoveVolume(ctx, "team", "data-db-0", sdk.MoveOptions{Node: "m1"})), sdk.ErrForbidden)

	// Volume operations are requested on the cluster-scoped PersistentVolume, which the role edit does not cover.
	h.Troupe("create", "clusterrole", "volumes", "--verb=get,update", "--resource=persistentvolumes")
	h.Troupe("create", "clusterrolebinding", "volumes", "--clusterrole=volumes", "--serviceaccount=team:editor")
	requireError(t, errorFrom(editor.BackUpVolume(ctx, "team", "data-db-0", sdk.BackupOptions{})), nil)
}

// checkSDKTokens runs testdata/tenant, an SDK client, with a token in a kubeconfig and then in a pod. There it
// logs one line for each round of requests, and must pick up its new token and CA after a rotation.
func checkSDKTokens(t *testing.T, h *lab.Host) {
	program, kubeconfig := filepath.Join(h.Dir, "tenant"), e2e.Kubeconfig(t, h)
	runGo(t, "build", "-o", program, "./test/e2e/api/testdata/tenant")
	config, err := clientcmd.LoadFromFile(kubeconfig)
	requireError(t, err, nil)
	current := config.Contexts[config.CurrentContext]
	current.Namespace = "team"
	for token, want := range map[string]string{h.Troupe("-n", "team", "create", "token", "editor"): "ok ", "invalid": "unauthorized=true "} {
		config.AuthInfos[current.AuthInfo] = &clientcmdapi.AuthInfo{Token: token}
		requireError(t, clientcmd.WriteToFile(*config, kubeconfig), nil)
		if out := h.Exec(program, kubeconfig); !strings.HasPrefix(out, want) {
			t.Errorf("with a token in a kubeconfig: got %q, want %q", out, want)
		}
	}

	h.TroupeIn(fmt.Sprintf(sdkTenantPod, program), "apply", "-n", "team", "-f", "-")
	rounds := func() []string {
		out, _, _ := h.TryTroupe("", "logs", "-n", "team", "tenant")
		return strings.Split(strings.TrimSpace(out), "\n")
	}
	nextSuccess := func() (line string) {
		begun := len(rounds()) + 1
		lab.Eventually(t, e2e.Timeout, "a new round succeeds in the pod", func() error {
			all := rounds()
			if line = all[len(all)-1]; len(all) <= begun || !strings.HasPrefix(line, "ok ") {
				return fmt.Errorf("round %d: %s", len(all), line)
			}
			return nil
		})
		return line
	}
	before := nextSuccess()
	h.Troupe("ca", "rotate")
	h.Troupe("ca", "finish", "--withdraw-from-pods") // the pod's first token and CA are now invalid
	if nextSuccess() == before {
		t.Error("the rotation did not replace the pod's token")
	}
}

// checkSDKLogs checks how a followed log ends when the client closes, the pod is deleted, and the agent is killed.
func checkSDKLogs(t *testing.T, h *lab.Host) {
	c, ctx := e2e.DialSDK(t, h), sdkContext(t)
	requireLine := func(log *bufio.Reader, want string) {
		t.Helper()
		if line, err := log.ReadString('\n'); line != want {
			t.Fatalf("the log continues with %q, %v; want %q", line, err, want)
		}
	}
	follow := func(c *sdk.Client, lastLine string) *bufio.Reader {
		t.Helper()
		log, err := c.Logs(ctx, "team", "db-0", corev1.PodLogOptions{Follow: true, TailLines: new(int64(1)), SinceTime: new(metav1.Unix(1, 0))})
		requireError(t, err, nil)
		t.Cleanup(func() { log.Close() })
		lines := bufio.NewReader(log)
		requireLine(lines, lastLine)
		return lines
	}
	requireError(t, errorFrom(c.Logs(ctx, "team", "missing", corev1.PodLogOptions{})), sdk.ErrNotFound)
	requireError(t, errorFrom(c.Logs(ctx, "team", "pod/db-0", corev1.PodLogOptions{})), sdk.ErrBadRequest)
	requireError(t, errorFrom(c.Logs(ctx, "team", "db-0", corev1.PodLogOptions{Container: "missing"})), sdk.ErrBadRequest)

	closing := e2e.DialSDK(t, h)
	log := follow(closing, "started\n")
	requireOutput(t, c, "echo later >/proc/1/fd/1", "")
	requireLine(log, "later\n")
	closing.Close()
	requireError(t, errorFrom(log.ReadByte()), sdk.ErrClosed)

	log = follow(c, "later\n")
	h.Troupe("delete", "-n", "team", "statefulset", "db", "--wait=false")
	requireError(t, errorFrom(log.ReadByte()), io.EOF)
	requireError(t, sdk.For[*corev1.Pod](c).Namespace("team").WaitDeleted(ctx, "db-0"), nil)

	cut, err := c.Logs(ctx, "team", "tenant", corev1.PodLogOptions{Follow: true})
	requireError(t, err, nil)
	defer cut.Close()
	h.Kill()
	requireError(t, errorFrom(io.ReadAll(cut)), sdk.ErrNoAgent)
	h.Up()
}
