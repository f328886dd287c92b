//go:build kernel

package arm64

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/lab"
)

// cluster has the amd64 server "amd", and the arm64 worker "arm".
type cluster struct {
	server *lab.Host
	arm    guest
}

// TestMixedCluster joins an emulated arm64 VM to an amd64 server. The pod "diary" appends its architecture to a
// file on its volume at each start, so that file shows every move and restart. The VM (guest_test.go) runs Debian, and
// has the arm64 releases 1.0.0 and 1.0.1 in /media. c.arm.run runs a root shell script there. The steps build on each
// other.
func TestMixedCluster(t *testing.T) {
	hosts := lab.NewClusterWithoutConsul(t)
	// Emulation is slow, so the timeouts of failure detection are long.
	hosts.Settings = "failure: {silence: 5m, election: 2s, notReady: 10m}"
	server := hosts.Host("amd")
	server.Options.Restart = true
	server.Install(lab.NewRelease(t, "1.0.0", lab.NoDefect))
	server.Up()
	arm := boot(t, server)
	for _, step := range []struct {
		name string
		run  func(cluster, *testing.T)
	}{
		{"the deb starts a single-node cluster", cluster.install},
		{"the node joins", cluster.join},
		{"the demo runs", cluster.runDemo},
		{"small files count as pages", cluster.limitFiles},
		{"a volume arrives and grows", cluster.receiveVolume},
		{"a newer deb keeps the containers", cluster.upgradePackage},
		{"troupe upgrade serves both architectures", cluster.upgradeCluster},
		{"the volume returns", cluster.returnVolume},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(cluster{server.For(t), arm}, t) }) {
			t.Fatal(server.Troupe("get", "nodes,pods,events", "-o", "wide"))
		}
	}
}

func (c cluster) install(t *testing.T) {
	system := c.arm.run(t, "uname -rm; getconf PAGESIZE; cat /etc/debian_version; containerd --version")
	t.Log(system)
	expect(t, system, fmt.Sprintf("aarch64\n%d\n", *pageSize))
	c.arm.run(t, "dpkg --install /media/1.0.0/troupe_1.0.0_arm64.deb; troupe up --detach --wait 5m; systemctl is-active troupe")
	t.Log(c.arm.run(t, "troupe doctor"))
	c.arm.run(t, "troupe down --purge")
}

func (c cluster) join(t *testing.T) {
	token, advice, code := c.server.TryTroupe("", "token", "create", "--role", "node")
	installCommand := regexp.MustCompile(`curl .*\| sh`).FindString(advice)
	if code != 0 || installCommand == "" {
		t.Fatalf("token create exited with %d, want 0 and an install command: %s", code, advice)
	}
	expect(t, c.arm.run(t, "! "+installCommand), "programs for Linux/amd64, but this host is Linux/arm64")
	c.arm.run(t, "troupe up --detach --wait 5m --join "+strings.TrimSpace(token)+"; systemctl is-active troupe")
	c.await(t, "^amd64 arm64$", "get", "nodes", "-o", `jsonpath={.items[*].metadata.labels.kubernetes\.io/arch}`)
	for _, archive := range []string{lab.Image(t, "busybox"), built + "/images/busybox.tar"} {
		c.server.Troupe("image", "push", archive, "--name", "troupe.example/busybox:1")
	}
}

func (c cluster) runDemo(t *testing.T) {
	c.server.Troupe("cordon", "amd")
	out, err := c.server.Command(t.Context(), "./demo", c.server.Socket).CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatal(err)
	}
	expect(t, string(out), "The supervisor restarted the actor")
	lab.Eventually(t, timeout, "the node's ingress stores and returns an entry", func() error {
		_, err := c.arm.try(t, fmt.Sprintf("curl -fsS -m 30 http://%s/entries -d hello; curl -fsS -m 30 http://%[1]s/entries | grep hello", c.arm.addr))
		return err
	})
	expect(t, c.server.Troupe("exec", "deployment/guestbook", "--", "sh", "-c", "uname -m; cat /proc/1/attr/current /proc/1/status"),
		`(?s)^aarch64.*\(enforce\).*Seccomp:\s2`)
	expect(t, c.server.Troupe("logs", "deployment/book-leader"), "Ready to accept connections")
	c.server.Troupe("delete", "deployment", "book-leader", "book-followers", "guestbook")
	c.server.Troupe("uncordon", "amd")
}

// limitFiles mounts so many tiny files that they just exceed a pod's limit of 256 MiB. Each counts as a page plus its
// content, and the pages alone equal the limit.
func (c cluster) limitFiles(t *testing.T) {
	const keys = 4096
	var data, volumes, mounts strings.Builder
	for i := range keys {
		fmt.Fprintf(&data, "k%d: x,", i)
	}
	for i := range 256 << 20 / (keys * *pageSize) {
		fmt.Fprintf(&volumes, "{name: v%d, secret: {secretName: files}},", i)
		fmt.Fprintf(&mounts, "{name: v%d, mountPath: /v%[1]d},", i)
	}
	c.server.TroupeIn(fmt.Sprintf(`apiVersion: v1
kind: Secret
metadata: {name: files}
stringData: {%s}
---
apiVersion: v1
kind: Pod
metadata: {name: files}
spec: {nodeName: arm, volumes: [%s], containers: [{name: c, image: "troupe.example/busybox:1", volumeMounts: [%s]}]}
`, &data, &volumes, &mounts), "create", "-f", "-")
	c.await(t, "exceed 256 MiB", "get", "events", "--field-selector", "involvedObject.name=files")
	c.server.Troupe("delete", "pod/files", "secret/files")
}

func (c cluster) receiveVolume(t *testing.T) {
	c.server.Troupe("cordon", "arm")
	c.server.Troupe("apply", "-f", "testdata/diary.yaml")
	c.await(t, "^x86_64\n$", inDiary("cat diary")...)
	// The holes of the sparse file end inside 16 KiB pages.
	c.server.Troupe(inDiary(`head -c 3000001 /dev/urandom >dense
for block in 1 6 259; do dd if=/dev/urandom of=sparse bs=4096 seek=$block count=1; done
sha256sum dense sparse >sums`)...)
	c.server.Troupe("uncordon", "arm")
	t.Log(c.server.Troupe("volume", "move", "diary", "--to", "arm", "--wait", "3m30s"))
	c.await(t, "^x86_64\naarch64\n$", inDiary("sha256sum -cs sums; cat diary")...)

	// The volume grows from 32 to 64 MiB, each plus 4 KiB, so neither size is a multiple of a 16 KiB page. The 40 MB
	// file fits only afterwards.
	c.server.Troupe("patch", "pvc", "diary", "-p", `{"spec": {"resources": {"requests": {"storage": "65540Ki"}}}}`)
	c.await(t, "^65540Ki$", "get", "pvc", "diary", "-o", "jsonpath={.status.capacity.storage}")
	c.server.Troupe(inDiary("fallocate -l 40000000 large; rm large")...)
}

func (c cluster) upgradePackage(t *testing.T) {
	c.checkUpgrade(t, func() { c.arm.run(t, "dpkg --install /media/1.0.1/troupe_1.0.1_arm64.deb") })
}

// upgradeCluster first reinstalls the node with install.sh, because "troupe upgrade" leaves a deb to apt. Removing the
// package restarts the pod, which adds the second "aarch64".
func (c cluster) upgradeCluster(t *testing.T) {
	c.arm.run(t, "dpkg --remove troupe; /media/1.0.0/install.sh; troupe up --detach --wait 5m")
	c.await(t, "^x86_64\naarch64\naarch64\n$", inDiary("cat diary")...)
	release := lab.NewRelease(t, "1.0.1", lab.NoDefect)
	c.server.Exec("sh", "-ec", `cp "$0"/*.tar.gz "$1"; grep tar.gz "$0/SHA256SUMS" >>"$1/SHA256SUMS"`, built+"/releases/1.0.1", release)
	c.checkUpgrade(t, func() {
		out, err := c.server.TroupeCommand(t.Context(), "upgrade", release, "--timeout", "4m", "--snapshot-dir", t.TempDir()).CombinedOutput()
		t.Logf("%s", out)
		if err != nil {
			t.Fatal(err)
		}
	})
}

func (c cluster) returnVolume(t *testing.T) {
	t.Log(c.server.Troupe("volume", "move", "diary", "--to", "amd", "--wait", "3m30s"))
	c.await(t, "^x86_64\naarch64\naarch64\nx86_64\n$", inDiary("sha256sum -cs sums; cat diary")...)
}

// checkUpgrade checks that upgrade replaces the arm64 agent without restarting the diary's container.
func (c cluster) checkUpgrade(t *testing.T, upgrade func()) {
	expect(t, c.arm.run(t, "troupe version"), `Agent: +troupe v1\.0\.0,`)
	diary := c.server.Troupe(inDiary("cat diary")...)
	upgrade()
	expect(t, c.arm.run(t, "troupe up --detach --wait 5m; troupe version"), `Agent: +troupe v1\.0\.1,`)
	c.await(t, "^"+diary+"$", inDiary("cat diary")...)
}

// inDiary returns the CLI's arguments that run a script in the pod of testdata/diary.yaml.
func inDiary(script string) []string {
	return []string{"exec", "deployment/diary", "--", "sh", "-ec", script}
}

// await repeats a command of the server's CLI until it succeeds with output that matches pattern.
func (c cluster) await(t *testing.T, pattern string, args ...string) {
	t.Helper()
	lab.Eventually(t, timeout, "troupe "+strings.Join(args, " "), func() error {
		out, stderr, code := c.server.TryTroupe("", args...)
		if code != 0 || !regexp.MustCompile(pattern).MatchString(out) {
			return fmt.Errorf("exit code %d and output %q, want 0 and %q", code, out+stderr, pattern)
		}
		return nil
	})
}

func expect(t *testing.T, text, pattern string) {
	t.Helper()
	if !regexp.MustCompile(pattern).MatchString(text) {
		t.Fatalf("got %q, want a match of %q", text, pattern)
	}
}
