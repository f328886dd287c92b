//go:build integration && long

package upgrade_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const projectWithVolume = `services:
  app: {image: "busybox:1.28", restart: always, stop_grace_period: 1s, command: [sleep, "3600"], volumes: ["data:/data"]}
volumes: {data: {}}
`

// The legacy release stores a Compose volume as an image, and this one as a directory. Each can use both.
// The node's disk is too small to reserve the image's 100Gi, so the image stays thin.
func TestComposeVolumesSurviveAnUpgradeAndADowngrade(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Programs: legacy(t), DataDir: filepath.Join(lab.NewDisk(t).Dir, "data")}, "busybox")
	file := filepath.Join(t.TempDir(), "compose.yaml")
	must.Succeed(t, os.WriteFile(file, []byte(projectWithVolume), 0o600))
	up := func(project string) { h.Troupe("compose", "-f", file, "-p", project, "up", "--wait") }
	shell := func(project, script string) []string {
		return []string{"-n", project, "exec", "deployment/app", "--", "sh", "-c", script}
	}
	const printMount = `grep " /data " /proc/self/mountinfo`
	expectDirectory := func(project string) {
		t.Helper()
		if mount := h.Troupe(shell(project, printMount)...); !strings.Contains(mount, "/root/data /data ") {
			t.Errorf("project %s mounts %s, want a directory of the host", project, mount)
		}
	}
	containers := []string{"-n", "old", "get", "pods", "-o", "jsonpath={..containerID}"}
	up("old")
	h.Troupe(shell("old", "echo kept >/data/file")...)
	before := h.Troupe(containers...)

	install(h, current)
	up("old")
	e2e.WaitOutput(t, h, "SpaceNotReserved", "-n", "old", "why", "pvc/data", "-o", "json")
	e2e.WaitOutput(t, h, ",discard", shell("old", printMount)...)
	if after := h.Troupe(containers...); after != before {
		t.Errorf("the upgrade and an unchanged up replaced the container %s with %s", before, after)
	}
	up("new")
	expectDirectory("new")
	h.Troupe(shell("new", "echo kept >/data/file")...)

	install(h, legacy(t))
	for _, project := range []string{"old", "new"} {
		h.Troupe("compose", "-p", project, "down")
		up(project)
		e2e.WaitOutput(t, h, "kept", shell(project, "touch /data/other && cat /data/file")...)
	}

	t.Log("the manual's steps convert the image")
	install(h, current)
	up("old")
	archive := filepath.Join(t.TempDir(), "data.tar")
	h.Troupe("compose", "-p", "old", "down")
	h.Troupe("-n", "old", "volume", "export", "data", archive)
	h.Troupe("-n", "old", "volume", "import", "data", archive, "--replace")
	up("old")
	expectDirectory("old")
	e2e.WaitOutput(t, h, "kept", shell("old", "cat /data/file")...)
}

const projectWithCopies = `services:
  app:
    image: "busybox:1.28"
    restart: always
    stop_grace_period: 1s
    command: [sleep, "3600"]
    volumes: ["./data:/data", "./conf:/conf:ro", "sized:/sized"]
volumes: {sized: {x-troupe: {size: 32Mi}}}
`

func TestAnUpgradeKeepsCopiedDirectoriesAndReservesSizes(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Programs: previous(t)}, "busybox")
	h.Namespace = "shop"
	dir := t.TempDir()
	for name, content := range map[string]string{"compose.yaml": projectWithCopies, "data/file": "original\n", "conf/file": "rule\n"} {
		file := filepath.Join(dir, name)
		must.Succeed(t, os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(content), 0o644))
	}
	up := func() {
		h.Troupe("compose", "-f", filepath.Join(dir, "compose.yaml"), "-p", h.Namespace, "up", "--copy-binds")
	}
	shell := func(script string) []string { return []string{"exec", "deployment/app", "--", "sh", "-ec", script} }
	containers := func() string { return h.Troupe("get", "pods", "-o", "jsonpath={..containerID}") }
	up()
	h.Troupe(shell("echo newer >/data/file; echo rows >/sized/file")...)
	before := containers()

	install(h, current)
	e2e.WaitOutput(t, h, "reserved", shell(`grep " /sized " /proc/self/mountinfo | grep -qv ,discard && echo reserved`)...)
	up()
	e2e.WaitOutput(t, h, "newer rule rows", shell("cat /data/file /conf/file /sized/file")...)
	if after := containers(); after != before {
		t.Errorf("the upgrade and an unchanged up replaced the container %s with %s", before, after)
	}
}
