//go:build integration

package security_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const accountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

// openStream starts a command that prints a line and then keeps running. The channel is closed when it exits.
func openStream(t *testing.T, h *lab.Host, args ...string) <-chan struct{} {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cmd := h.TroupeCommand(ctx, args...)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	_, err = bufio.NewReader(out).ReadString('\n')
	exited := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, out)
		_ = cmd.Wait() // it fails when it is disconnected
		close(exited)
	}()
	t.Cleanup(func() { cancel(); <-exited })
	if err != nil {
		t.Fatalf("troupe %v printed nothing: %v", args, err)
	}
	return exited
}

func awaitExit(t *testing.T, what string, exited <-chan struct{}) {
	t.Helper()
	select {
	case <-exited:
	case <-time.After(e2e.Timeout):
		t.Errorf("%s is still open", what)
	}
}

// expectFailure runs troupe and checks that it fails with want in its message.
func expectFailure(t *testing.T, h *lab.Host, want string, args ...string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, fmt.Sprint(args, " fails"), func() error {
		if _, stderr, code := h.TryTroupe("", args...); code == 0 || !strings.Contains(stderr, want) {
			return fmt.Errorf("exit code %d: %s", code, stderr)
		}
		return nil
	})
}

// statusOf requests a path from h's agent without verifying it, and returns the response's status.
func statusOf(t *testing.T, h *lab.Host, config *tls.Config, token, path string) (int, error) {
	config.InsecureSkipVerify = true
	client := http.Client{Timeout: e2e.Timeout, Transport: &http.Transport{DialContext: h.Dial, TLSClientConfig: config, DisableKeepAlives: true}}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+hostPort(h, agentPort)+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := client.Do(r)
	if err != nil {
		return 0, err
	}
	return response.StatusCode, response.Body.Close()
}

// stolenAdmin is an administrator's certificate, made with the CA key on a server's disk. seal.key decrypts that key.
// The cluster has no record of the certificate.
func stolenAdmin(t *testing.T, h *lab.Host) []tls.Certificate {
	t.Helper()
	sealer, err := seal.Read(filepath.Join(h.Data, "seal.key"))
	if err != nil {
		t.Fatal(err)
	}
	ca, err := pki.Inspect(pkiOf(h)).CA(sealer)
	key, keyErr := pki.NewKey()
	if err := errors.Join(err, keyErr); err != nil {
		t.Fatal(err)
	}
	// A lifetime of 0 selects the default.
	c, err := ca.User("thief", []string{pki.MastersGroup}, key.Public(), 0, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return []tls.Certificate{{Certificate: [][]byte{c.Raw}, PrivateKey: key}}
}

// Revoking a credential also closes its open streams. A CA rotation has two steps: after "ca rotate", both CAs are
// trusted, and after "ca finish", old certificates and tokens are rejected. A running pod keeps its API access
// throughout.
func TestRevocationAndCARotation(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 2, 1) // two servers and one worker
	first, second, worker := c.Hosts[0], c.Hosts[1], c.Hosts[2]
	worker.LoadImages("troupe-test")
	// The container copies its first CA bundle, as a program does that reads it only once.
	pod := strings.Replace(e2e.ShellPodManifest("app", "cp "+accountDir+"/ca.crt /first.crt", ""), "spec:\n", "spec:\n  nodeName: "+worker.Name+"\n", 1)
	first.TroupeIn(pod, "apply", "-f", "-")
	first.TroupeIn(e2e.PodManifest("done", "troupe-test:1", []string{"api", "/version"}, "restartPolicy: Never", "nodeName: "+worker.Name), "apply", "-f", "-")
	before := e2e.WaitPod(t, first, "app", "is Ready", e2e.IsReady)
	e2e.WaitPod(t, first, "done", "has succeeded", e2e.InPhase(corev1.PodSucceeded))
	thief := stolenAdmin(t, second)
	first.Troupe("create", "rolebinding", "view", "--clusterrole", "view", "--serviceaccount", "default:default")

	t.Run("revocation", func(t *testing.T) {
		first, second, worker := first.For(t), second.For(t), worker.For(t)
		revoked, kept := e2e.Kubeconfig(t, first), e2e.Kubeconfig(t, first)
		session := func(file string) <-chan struct{} {
			return openStream(t, worker, "--credential", file, "exec", "app", "--", "sh", "-c", "echo open; sleep 1000")
		}
		ends, stays := session(revoked), session(kept)
		if out := second.Troupe("credential", "revoke", "--file", revoked); !strings.HasSuffix(out, "of user admin revoked\n") {
			t.Errorf("revoke printed %q", out)
		}
		awaitExit(t, "the exec session of the revoked credential", ends)
		expectFailure(t, worker, "revoked", "--credential", revoked, "get", "pods")
		expectFailure(t, worker, "revoked", "--credential", revoked, "members")
		if out := worker.Troupe("--credential", kept, "credential", "ls"); strings.Count(out, "Revoked") != 1 || strings.Count(out, "Active") != 1 {
			t.Errorf("credential ls:\n%s", out)
		}
		select {
		case <-stays:
			t.Error("the exec session of another credential was closed")
		default:
		}
		if code, err := statusOf(t, worker, &tls.Config{Certificates: thief, ServerName: pki.MachineName}, "", "/api"); code != http.StatusUnauthorized {
			t.Errorf("a user's request to the worker itself, which knows no revocations: status %d, %v", code, err)
		}
	})

	oldConfig := e2e.Kubeconfig(t, first)
	oldToken := first.Troupe("exec", "app", "--", "cat", accountDir+"/token")
	checkOldAccepted := func(accepted bool) {
		t.Helper()
		for _, h := range []*lab.Host{first, second} {
			if code, err := statusOf(t, h, &tls.Config{Certificates: thief}, "", "/api"); (code == http.StatusOK) != accepted {
				t.Errorf("%s: a certificate of the old CA: status %d, %v", h.Name, code, err)
			}
			if code, err := statusOf(t, h, &tls.Config{}, oldToken, "/api"); (code == http.StatusOK) != accepted {
				t.Errorf("%s: a token of the old key: status %d, %v", h.Name, code, err)
			}
		}
	}
	// The pod calls the API with its current CA bundle, and with the copy from its start.
	checkPod := func() {
		t.Helper()
		first.Troupe("exec", "app", "--", "troupe-test", "api", "/api")
		first.Troupe("exec", "app", "--", "troupe-test", "api", "/api", "/first.crt")
	}

	// A rotation waits for every node.
	worker.Freeze()
	expectFailure(t, first, "node "+worker.Name, "ca", "rotate", "--timeout", "1s")
	worker.Thaw()
	second.Troupe("--credential", oldConfig, "ca", "rotate")
	checkOldAccepted(true)
	checkPod()
	newConfig := e2e.Kubeconfig(t, first)
	oldSession := openStream(t, worker, "--credential", oldConfig, "exec", "app", "--", "sh", "-c", "echo open; sleep 1000")
	oldWatch := openStream(t, worker, "--server", "https://"+hostPort(first, agentPort), "--insecure-skip-tls-verify", "--token", oldToken, "get", "--raw", "/api/v1/namespaces/default/pods?watch=1")
	if out := second.Troupe("ca", "status"); !strings.Contains(out, "still trusted") {
		t.Errorf("ca status printed:\n%s", out)
	}
	expectFailure(t, first, "lock you out", "--credential", oldConfig, "ca", "finish")

	// The command counts the running pods that predate the rotation. The completed pod "done" does not count.
	if out := worker.Troupe("--credential", newConfig, "ca", "finish"); !strings.Contains(out, "1, such as default/app") {
		t.Errorf("ca finish printed:\n%s", out)
	}
	awaitExit(t, "the exec session of the old CA", oldSession)
	awaitExit(t, "the watch with a token of the old key", oldWatch)
	checkOldAccepted(false)
	checkPod()
	expectFailure(t, worker, "before a CA rotation", "--credential", oldConfig, "get", "pods")

	for _, h := range c.Hosts { // with the old CA's join token still in their flags
		h.End()
		h.Up()
	}
	lab.Eventually(t, e2e.Timeout, "the servers have a leader", func() error { return c.Voters(first, 2) })
	checkPod()
	if now := e2e.Pod(t, first, "app"); e2e.ContainerID(now) != e2e.ContainerID(before) {
		t.Errorf("the container was restarted: %s", e2e.ContainerStates(now))
	}
	first.Troupe("delete", "pod", "app")
	first.TroupeIn(pod, "apply", "-f", "-")
	e2e.WaitPod(t, first, "app", "is Ready", e2e.IsReady)
	// No such pod is left, so the output is a single line.
	if out := first.Troupe("ca", "finish"); strings.Count(out, "\n") != 1 {
		t.Errorf("the last ca finish printed:\n%s", out)
	}
	checkPod()
	third := c.Host("third")
	c.Invite(third, "server")
	third.Up()
	third.Troupe("--credential", e2e.Kubeconfig(t, third), "get", "nodes")
}

func TestRevocationAndCARotationOnASingleNode(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t)
	revoked := e2e.Kubeconfig(t, h)
	watch := openStream(t, h, "--credential", revoked, "get", "--raw", "/api/v1/nodes?watch=1")
	h.Troupe("credential", "revoke", "--user", "admin")
	awaitExit(t, "the watch of the revoked credential", watch)
	expectFailure(t, h, "revoked", "--credential", revoked, "get", "nodes")

	old := e2e.Kubeconfig(t, h)
	h.Troupe("ca", "rotate")
	h.Troupe("--credential", old, "get", "nodes")
	current := e2e.Kubeconfig(t, h)
	h.Troupe("ca", "finish")
	if err := os.Remove(filepath.Join(h.Data, "api", "ca.crt")); err != nil { // the agent rebuilds it
		t.Fatal(err)
	}
	h.Down()
	h.Up()
	expectFailure(t, h, "before a CA rotation", "--credential", old, "get", "nodes")
	// The credential old is listed as CARetired, and current as Active.
	if out := h.Troupe("--credential", current, "credential", "ls"); strings.Count(out, "CARetired") != 1 || strings.Count(out, "Active") != 1 {
		t.Errorf("credential ls:\n%s", out)
	}
}
