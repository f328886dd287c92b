//go:build integration && long

package images_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// tokenPlugin returns the token in the file next to it, and fails without that file.
const tokenPlugin = `#!/bin/sh
token=$(cat "$0.token") || { echo "the role is missing for the key $KEY" >&2; exit 1; }
echo '{"apiVersion": "credentialprovider.kubelet.k8s.io/v1", "kind": "CredentialProviderResponse", "cacheKeyType": "Registry",
  "cacheDuration": "1s", "auth": {"cloud.test": {"username": "node", "password": "'$token'"}}}'
`

const providerConfig = `apiVersion: kubelet.config.k8s.io/v1
kind: CredentialProviderConfig
providers:
- {name: tokens, matchImages: [cloud.test], apiVersion: credentialprovider.kubelet.k8s.io/v1, defaultCacheDuration: 1h, env: [{name: KEY, value: swordfish}]}
- {name: hanging, matchImages: [slow.test], apiVersion: credentialprovider.kubelet.k8s.io/v1, defaultCacheDuration: 1h}
`

// Kubelet credential provider plugins supply rotating registry passwords. A hanging plugin must not block other
// pulls, and a failing one is reported without the values of its environment.
func TestCredentialProviders(t *testing.T) {
	t.Parallel()
	certs, dir := t.TempDir(), t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	write("tokens", tokenPlugin)
	write("hanging", "#!/bin/sh\nsleep 600\n")
	write("config.yaml", providerConfig)
	h := e2e.StartWith(t, lab.Options{Containerd: lab.StartContainerd(t), Flags: []string{
		"--certs-dir", certs, "--restart-backoff", "1s", "--image-credential-provider-config", filepath.Join(dir, "config.yaml"), "--image-credential-provider-bin-dir", dir,
	}})
	registry, slow := h.StartRegistry(certs, "cloud.test", "https"), h.StartRegistry(certs, "slow.test", "http")
	rotate := func(token string) {
		write("tokens.token", token)
		registry.Require("app", container.Auth{Username: "node", Password: token})
	}
	run := func(name, image string) { h.TroupeIn(e2e.PodManifest(name, image, nil), "apply", "-f", "-") }
	waitWhy := func(pod, want string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "why reports "+want, func() error {
			out, _, _ := h.TryTroupe("", "why", "pod/"+pod)
			if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
				return fmt.Errorf("it reports %s", out)
			}
			t.Log(out)
			return nil
		})
	}
	// One namespace can run four pulls on a node at a time. Waiting for a plugin must not occupy those slots.
	for i := range 5 { // more than a namespace's pull slots
		e2e.PushImage(t, registry, fmt.Sprint("app:", i), "troupe-test")
		run(fmt.Sprint("slow", i), fmt.Sprint("slow.test/app:", i))
	}
	slow.Require("app", container.Auth{Username: "node", Password: "unknown"})
	waitWhy("slow0", "is waiting for the credential provider hanging")

	for i, token := range []string{"first", "second"} {
		rotate(token)
		run(token, fmt.Sprint("cloud.test/app:", i))
		e2e.WaitPod(t, h, token, "runs", e2e.IsReady)
	}
	h.Troupe("image", "pull", "cloud.test/app:2")

	if err := os.Remove(filepath.Join(dir, "tokens.token")); err != nil {
		t.Fatal(err)
	}
	registry.Require("app", container.Auth{Username: "node", Password: "third"})
	run("denied", "cloud.test/app:3")
	const failure = "credential provider tokens failed (exit status 1): the role is missing for the key [redacted]"
	waitWhy("denied", failure)
	e2e.WaitOutput(t, h, failure, "get", "events")
	run("present", "cloud.test/app:0")
	e2e.WaitPod(t, h, "present", "runs with an image whose token has expired", e2e.IsReady)
	rotate("third")
	e2e.WaitPod(t, h, "denied", "runs", e2e.IsReady)

	// As in kubelet, a plugin times out after one minute.
	waitWhy("slow0", "credential provider hanging did not finish within 1m0s")
}
