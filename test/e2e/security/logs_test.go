//go:build integration

package security_test

import (
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/test/e2e"
)

const auditAll = `apiVersion: audit.k8s.io/v1
kind: Policy
rules: [{level: RequestResponse}]
`

// No log contains a secret, even at the highest verbosity and when operations on secrets fail. Each secret value
// begins with "planted-". The test searches all logs for that prefix, also in base64, and for the join token.
func TestNoSecretIsInALog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	policy, keys, certs := filepath.Join(dir, "policy.yaml"), filepath.Join(dir, "keys.json"), filepath.Join(dir, "certs")
	for file, text := range map[string]string{
		policy: auditAll, keys: `{"auths": {"house.test": {"username": "house", "password": "planted-house-key"}}}`,
	} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// The cluster has one server and one worker.
	c := e2e.StartCluster(t, 1, 1, "--log-level", "debug", "--audit-policy-file", policy, "--registry-auth", keys, "--certs-dir", certs)
	h := c.Hosts[0]
	h.LoadImages("busybox")
	c.Hosts[1].LoadImages("busybox")
	joinToken := c.Hosts[1].Options.Flags[slices.Index(c.Hosts[1].Options.Flags, "--join")+1]

	secret := "apiVersion: v1\nkind: Secret\nmetadata: {name: s}\n"
	h.TroupeIn(secret+"stringData: {k: planted-value}\n", "apply", "-f", "-")
	for _, wrong := range []string{"data: {k: planted-no-base64}", "stringData: {k: {x: planted-object}}", "data: {k: cGxhbnRlZA==}\ntype: planted-type\nimmutable: planted-bool"} {
		if _, _, code := h.TryTroupe(secret+wrong+"\n", "apply", "--validate=false", "-f", "-"); code == 0 {
			t.Errorf("%s was applied", wrong)
		}
	}
	h.TryTroupe("", "patch", "secret", "s", "--type=json", "-p", `[{"op": "test", "path": "/data/k", "value": "planted-patch"}]`)

	h.TroupeIn(`{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {terminationGracePeriodSeconds: 1, volumes: [{name: s, secret: {secretName: s}}],
  containers: [{name: c, image: busybox, imagePullPolicy: Never, args: [sleep, "1000"], volumeMounts: [{name: s, mountPath: /s}]}]}}`, "apply", "-f", "-")
	h.TroupeIn(`{apiVersion: v1, kind: Pod, metadata: {name: q}, spec: {terminationGracePeriodSeconds: 1, containers: [{name: c, image: busybox, imagePullPolicy: Never,
  env: [{name: K, valueFrom: {secretKeyRef: {name: s, key: k}}}], args: [sleep, "1000"],
  readinessProbe: {exec: {command: [sh, -c, 'test -n "$K"']}}}]}}`, "apply", "-f", "-")
	e2e.WaitPod(t, h, "p", "is Ready", e2e.IsReady)
	e2e.WaitPod(t, h, "q", "is Ready", e2e.IsReady)
	if out := h.Troupe("exec", "q", "--", "env"); !strings.Contains(out, "K=planted-value") {
		t.Errorf("the pod's environment lacks the Secret: %s", out)
	}
	h.TryTroupe("planted-input\n", "exec", "-i", "q", "--", "sh", "-c", "cat; exit 3")

	registry := h.StartRegistry(certs, "house.test", "https")
	registry.Require("app", container.Auth{Username: "alice", Password: "planted-password"})
	e2e.PushImage(t, registry, "app:1", "busybox")
	h.TryTroupe("planted-wrong-password\n", "image", "pull", "house.test/app:1", "-u", "alice", "--password-stdin")
	if _, stderr, code := h.TryTroupe("planted-password\n", "image", "pull", "house.test/app:1", "-u", "alice", "--password-stdin"); code != 0 {
		t.Errorf("pull: %s", stderr)
	}
	h.Troupe("create", "secret", "docker-registry", "login", "--docker-server=house.test", "--docker-username=alice", "--docker-password=planted-login")
	h.TroupeIn(e2e.PodManifest("r", "house.test/app:2", nil, "imagePullSecrets: [{name: login}]", "nodeName: "+h.Name), "apply", "-f", "-")
	e2e.WaitReason(t, h, "r", "ErrImagePull")

	plain := &http.Transport{DialContext: h.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	defer plain.CloseIdleConnections()
	for _, path := range []string{"/api/v1/secrets", "/version", "/api/v1/namespaces/default/secrets/s"} {
		q, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+net.JoinHostPort(h.Addr.String(), "7420")+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		q.Header.Set("Authorization", "Bearer planted-bearer")
		if a, err := plain.RoundTrip(q); err != nil {
			t.Error(err)
		} else {
			a.Body.Close()
		}
	}
	for _, h := range c.Hosts {
		h.End() // flushes the logs
	}

	planted := []string{"planted-", joinToken}
	for i := range 3 { // each alignment in the encoded text
		encoded := base64.StdEncoding.EncodeToString([]byte("xxx"[:i] + "planted-"))
		planted = append(planted, encoded[(i*8+5)/6:len(encoded)-4])
	}
	logs := 0
	for _, dir := range []string{c.Hosts[0].Dir, c.Hosts[1].Dir, filepath.Dir(c.Containerd.Address)} {
		err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			if name := e.Name(); err != nil || !e.Type().IsRegular() || name != "log" && !strings.Contains(name, ".log") {
				if err == nil && e.IsDir() && slices.Contains([]string{"root", "netns", "journal"}, name) {
					return fs.SkipDir // images, and the journal, in which Secrets are encrypted
				}
				return err
			}
			text, err := os.ReadFile(path)
			logs++
			for line := range strings.Lines(string(text)) {
				for _, p := range planted {
					if strings.Contains(line, p) {
						t.Errorf("%s holds %s: %.2000s", path, p, line)
					}
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if logs < 7 { // agents', keepers', audit logs and containerd's
		t.Errorf("searched %d logs, want at least 7", logs)
	}
	// These are the exec (101 is the protocol upgrade), the Secret's creation, the pull with the wrong password, and
	// the request with the invalid token, which has no user. A client of the agent's unix socket is root.
	assertAudited(t, filepath.Join(h.Data, "audit", "audit.log"), "get pods/exec q 101 root", "create secrets/ s 201 root", "post /troupe.v1.Agent/PullImage 403 root", "get secrets/ s 401 ")
}

// assertAudited checks that an audit log has the wanted events. Each is "VERB RESOURCE/SUBRESOURCE NAME STATUS
// USER", with the URI in place of a missing object.
func assertAudited(t *testing.T, log string, want ...string) {
	t.Helper()
	text, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(string(text)) {
		var e auditv1.Event
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%v in %s", err, line)
		}
		if e.Stage != auditv1.StageResponseComplete {
			continue
		}
		what := e.RequestURI
		if o := e.ObjectRef; o != nil {
			what = fmt.Sprintf("%s/%s %s", o.Resource, o.Subresource, o.Name)
		}
		got = append(got, fmt.Sprint(e.Verb, " ", what, " ", e.ResponseStatus.Code, " ", e.User.Username))
	}
	for _, w := range want {
		if !slices.Contains(got, w) {
			t.Errorf("no %q in the audit log:\n%s", w, strings.Join(slices.Compact(got), "\n"))
		}
	}
}
