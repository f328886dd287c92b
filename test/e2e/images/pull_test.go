//go:build integration

package images_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/ulikunitz/xz"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// reasons returns the distinct reasons of a pod's events.
func reasons(h *lab.Host, name string) []string {
	out := h.Troupe("get", "events", "--field-selector", "involvedObject.name="+name, "-o", "jsonpath={.items[*].reason}")
	all := strings.Fields(out)
	slices.Sort(all)
	return slices.Compact(all)
}

// Pods pull from two local registries, by HTTP and HTTPS. A registry's Asked counts its requests, Require protects
// a repository with a password, and Hold stalls downloads.
func TestImagesArePulled(t *testing.T) {
	t.Parallel()
	certs, keys := t.TempDir(), filepath.Join(t.TempDir(), "config.json")
	writeNodeAuth := func(auths string) {
		t.Helper()
		if err := os.WriteFile(keys, []byte(`{"auths": {`+auths+`}}`), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	writeNodeAuth("")
	h := e2e.StartWith(t, lab.Options{
		Containerd: lab.StartContainerd(t),
		Flags:      []string{"--certs-dir", certs, "--registry-auth", keys, "--restart-backoff", "1s"},
	})
	plain, secure := h.StartRegistry(certs, "plain.test", "http"), h.StartRegistry(certs, "secure.test", "https")

	t.Run("ten pods, one pull", func(t *testing.T) {
		h := h.For(t)
		e2e.PushImage(t, plain, "app:1", "troupe-test")
		h.TroupeIn(e2e.RCManifest("ten", 10, "plain.test/app:1"), "apply", "-f", "-")
		all := e2e.WaitReady(t, h, "ten", 10)
		if n := plain.Asked("HEAD", "/manifests/1"); n != 1 {
			t.Errorf("the tag was resolved %d times, want once", n)
		}
		layers, err := lab.ImageOf(t, "troupe-test").Layers()
		if err != nil {
			t.Fatal(err)
		}
		if n := plain.Asked("GET", "/blobs/"); n != len(layers)+1 {
			t.Errorf("%d blobs were fetched, the image has %d layers and a configuration", n, len(layers))
		}
		if id := all[0].Status.ContainerStatuses[0].ImageID; !strings.HasPrefix(id, "plain.test/app@sha256:") {
			t.Errorf("the status shows the image as %s", id)
		}
		h.Troupe("delete", "rc", "ten")
	})

	t.Run("a tag that comes later", func(t *testing.T) {
		h := h.For(t)
		h.TroupeIn(e2e.PodManifest("late", "plain.test/app:late", nil), "apply", "-f", "-")
		e2e.WaitReason(t, h, "late", "ErrImagePull")
		p := e2e.WaitReason(t, h, "late", "ImagePullBackOff")
		if m := p.Status.ContainerStatuses[0].State.Waiting.Message; !strings.HasPrefix(m, `Back-off pulling image "plain.test/app:late": ErrImagePull: `) || !strings.Contains(m, "not found") {
			t.Errorf("the waiting message lacks the cause: %q", m)
		}
		e2e.PushImage(t, plain, "app:late", "troupe-test")
		e2e.WaitPod(t, h, "late", "runs", e2e.IsReady)
		got := reasons(h, "late")
		for _, want := range []string{"BackOff", "Created", "Failed", "Pulled", "Pulling", "Scheduled", "Started"} {
			if !slices.Contains(got, want) {
				t.Errorf("no event %s among %v", want, got)
			}
		}
		h.Troupe("delete", "pod", "late", "--now")
	})

	t.Run("a secret, wrong and then right, over TLS", func(t *testing.T) {
		h := h.For(t)
		e2e.PushImage(t, secure, "team/app:1", "troupe-test")
		secure.Require("team/app", container.Auth{Username: "alice", Password: "right"})
		h.Troupe("create", "secret", "docker-registry", "login", "--docker-server=secure.test", "--docker-username=alice", "--docker-password=wrong")
		h.TroupeIn(e2e.PodManifest("private", "secure.test/team/app:1", nil, "imagePullSecrets: [{name: login}]"), "apply", "-f", "-")
		p := e2e.WaitReason(t, h, "private", "ImagePullBackOff")
		if m := p.Status.ContainerStatuses[0].State.Waiting.Message; !strings.Contains(m, "denied") {
			t.Errorf("the waiting message lacks the cause: %q", m)
		}
		h.Troupe("delete", "secret", "login")
		h.Troupe("create", "secret", "docker-registry", "login", "--docker-server=secure.test", "--docker-username=alice", "--docker-password=right")
		e2e.WaitPod(t, h, "private", "runs", e2e.IsReady)
		h.TroupeIn(e2e.PodManifest("stranger", "secure.test/team/app:1", nil), "apply", "-f", "-")
		e2e.WaitReason(t, h, "stranger", "ImagePullBackOff") // the image is cached, but this pod is not authorized to use it
		h.Troupe("delete", "pod", "private", "stranger", "--now")
	})

	t.Run("the node's own credentials", func(t *testing.T) {
		h := h.For(t)
		e2e.PushImage(t, secure, "house/app:1", "troupe-test")
		secure.Require("house/app", container.Auth{Username: "house", Password: "key"})
		h.TroupeIn(e2e.PodManifest("lodger", "secure.test/house/app:1", nil), "apply", "-f", "-")
		p := e2e.WaitReason(t, h, "lodger", "ImagePullBackOff")
		// The registry's hosts.toml replaces it with a server on another host, which needs its own entry.
		m := p.Status.ContainerStatuses[0].State.Waiting.Message
		advice := regexp.MustCompile(`denied.*add an entry for ("[^"]+")`).FindStringSubmatch(m)
		if advice == nil {
			t.Fatalf("the waiting message lacks the cause or the missing entry: %q", m)
		}
		writeNodeAuth(advice[1] + `: {"username": "house", "password": "key"}`)
		if err := unix.Kill(h.PID(), unix.SIGHUP); err != nil {
			t.Fatal(err)
		}
		e2e.WaitPod(t, h, "lodger", "runs", e2e.IsReady)
		h.Troupe("delete", "pod", "lodger", "--now")
	})

	t.Run("an invalid image name", func(t *testing.T) {
		h := h.For(t)
		h.TroupeIn(e2e.PodManifest("misnamed", "Not/A/Name", nil), "apply", "-f", "-")
		e2e.WaitReason(t, h, "misnamed", "InvalidImageName")
		h.Troupe("delete", "pod", "misnamed", "--now")
	})

	t.Run("a pull outlives the agent", func(t *testing.T) {
		h := h.For(t)
		e2e.PushImage(t, plain, "other:1", "busybox")
		release := plain.Hold()
		defer release()
		h.TroupeIn(e2e.PodManifest("held", "plain.test/other:1", []string{"sleep", "1000"}), "apply", "-f", "-")
		lab.Eventually(t, e2e.Timeout, "the pull is under way", func() error {
			if plain.Asked("GET", "/v2/other/blobs/") == 0 {
				return fmt.Errorf("no blob was requested")
			}
			return nil
		})
		h.Kill()
		h.Up()
		release()
		e2e.WaitPod(t, h, "held", "runs", e2e.IsReady)
		h.Troupe("delete", "pod", "held", "--now")
	})

	t.Run("a volume", func(t *testing.T) {
		h := h.For(t)
		e2e.PushImage(t, secure, "team/tools:1", "busybox")
		secure.Require("team/tools", container.Auth{Username: "alice", Password: "right"})
		h.TroupeIn(`apiVersion: v1
kind: Pod
metadata: {name: reader}
spec:
  terminationGracePeriodSeconds: 1
  imagePullSecrets: [{name: tools}]
  containers:
  - name: c
    image: plain.test/app:1
    command: [/tools/bin/busybox, sh, -c, "/tools/bin/busybox touch /tools/x 2>/dev/null || echo read-only; exec /tools/bin/busybox sleep 1000"]
    volumeMounts: [{name: tools, mountPath: /tools}, {name: tools, mountPath: /accounts, subPath: etc}]
  volumes: [{name: tools, image: {reference: "secure.test/team/tools:1"}}]
`, "apply", "-f", "-")
		p := e2e.WaitReason(t, h, "reader", "ImagePullBackOff")
		if m := p.Status.ContainerStatuses[0].State.Waiting.Message; !strings.HasPrefix(m, `Back-off pulling image "secure.test/team/tools:1": ErrImagePull: `) || !strings.Contains(m, "denied") {
			t.Errorf("the waiting message lacks the cause: %q", m)
		}
		h.Troupe("create", "secret", "docker-registry", "tools", "--docker-server=secure.test", "--docker-username=alice", "--docker-password=right")
		e2e.WaitPod(t, h, "reader", "runs", e2e.IsReady)
		lab.Eventually(t, e2e.Timeout, "the container finds its volume read-only", func() error {
			if out := h.Troupe("logs", "reader"); out != "read-only\n" {
				return fmt.Errorf("unexpected log %q", out)
			}
			return nil
		})
		h.Kill()
		h.Up()
		if out := h.Troupe("exec", "reader", "--", "/tools/bin/busybox", "grep", "-c", "root", "/accounts/passwd"); out != "1\n" {
			t.Errorf("the subPath is unreadable after the agent's restart: %q", out)
		}
		// The pod keeps running, so the final purge must remove it and its mounts.
	})

	t.Run("an xz archive with a VOLUME that no layer has", func(t *testing.T) {
		h := h.For(t)
		archive, err := suite.Busybox("declares:1", v1.Config{Env: []string{"PATH=/bin"}, Volumes: map[string]struct{}{"/data": {}}})
		if err != nil {
			t.Fatal(err)
		}
		var packed strings.Builder
		w, err := xz.NewWriter(&packed)
		if err == nil {
			_, err = w.Write(archive)
		}
		if err == nil {
			err = w.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
		h.TroupeIn(packed.String(), "image", "load", "-")
		h.TroupeIn(e2e.PodManifest("store", "declares:1", []string{"sh", "-c", "echo x >/data/x && echo written"}, "restartPolicy: Never"), "apply", "-f", "-")
		h.Troupe("wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/store", "--timeout=60s")
		if out := h.Troupe("logs", "store"); out != "written\n" {
			t.Errorf("unexpected log %q", out)
		}
		h.Troupe("delete", "pod", "store", "--now")
	})

	t.Run("troupe image pull", func(t *testing.T) {
		h := h.For(t)
		if _, stderr, code := h.TryTroupe("", "image", "pull", "secure.test/team/app:1"); code != 1 || !strings.Contains(stderr, "denied") {
			t.Errorf("without a password: code %d, %s", code, stderr)
		}
		out, stderr, code := h.TryTroupe("right\n", "image", "pull", "secure.test/team/app:1", "-u", "alice", "--password-stdin")
		if code != 0 || !strings.HasPrefix(out, "pulled secure.test/team/app:1 (sha256:") || !strings.HasPrefix(stderr, "pulling secure.test/team/app:1\n") {
			t.Errorf("code %d, %s%s", code, out, stderr)
		}
		if out := h.Troupe("image", "ls"); !strings.Contains(out, "secure.test/team/app:1") {
			t.Errorf("not listed:\n%s", out)
		}
	})
}
