//go:build integration && long

package install_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// bootWithPackage returns a machine on which the package is installed, and runs a single-node cluster.
func bootWithPackage(t *testing.T) *machine {
	t.Helper()
	m := newMachine(t)
	deb := m.build("0~1")
	m.boot()
	m.run("dpkg", "-i", deb)
	m.waitServiceState("active")
	return m
}

// expect runs a script, and checks whether it succeeds and that it prints each text. It returns the output.
func (m *machine) expect(success bool, script string, texts ...string) string {
	m.t.Helper()
	out, err := m.try("sh", "-euc", script)
	m.t.Logf("$ %s\n%s", script, out)
	if (err == nil) != success {
		m.t.Fatalf("%s: got %v, want success=%t", script, err, success)
	}
	for _, text := range texts {
		if !strings.Contains(out, text) {
			m.t.Errorf("%s: the output lacks %q", script, text)
		}
	}
	return out
}

const (
	succeeds = true
	fails    = false
)

// notesApp appends a line to its volume at each start. Its image cannot be pulled.
const notesApp = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: notes}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, persistentVolumeClaim: {claimName: notes}}]
  containers:
  - name: c
    image: busybox
    imagePullPolicy: Never
    command: [sh, -c, "trap exit TERM; echo start >>/data/starts; sync; sleep 3600 & wait"]
    volumeMounts: [{name: data, mountPath: /data}]
`

// TestMovingTheDataDirectory follows docs/operate/move-data-directory.md. /media is the other disk.
func TestMovingTheDataDirectory(t *testing.T) {
	t.Parallel()
	m := bootWithPackage(t)
	media, image := filepath.Join(m.dir, "media"), must.Get(os.ReadFile(lab.Image(t, "busybox")))(t)
	must.Succeed(t, os.WriteFile(filepath.Join(media, "busybox.tar"), image, 0o644), os.WriteFile(filepath.Join(media, "notes.yaml"), []byte(notesApp), 0o644))
	const allowLoopDevices = "mknod /dev/loop-control c 10 237"
	expectStarts := func(want string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "the volume has recorded "+want+" starts", func() error {
			_, err := m.try("troupe", "exec", "notes", "--", "sh", "-c", "test $(wc -l </data/starts) = "+want)
			return err
		})
	}
	m.expect(succeeds, allowLoopDevices+"; troupe image load /media/busybox.tar; troupe apply -f /media/notes.yaml; echo 'maxPods: 50 # small host' >>/etc/troupe/agent.yaml")
	expectStarts("1")
	settings := m.run("cat", "/etc/troupe/agent.yaml")

	// While the service has its cluster, --data-dir does not take the service away from it.
	m.expect(fails, "troupe up -d --data-dir /media/other", `--data-dir cannot change from "/var/lib/troupe"`)
	m.expect(succeeds, "troupe down; troupe up -d --data-dir /media/other", "outside systemd", "the next boot starts the cluster in /var/lib/troupe")
	m.waitServiceState("inactive")
	m.expect(succeeds, "troupe down --data-dir /media/other")

	m.expect(succeeds, "cp -aT /var/lib/troupe /media/troupe; mv /var/lib/troupe /var/lib/troupe.old; troupe up -d --data-dir /media/troupe", "service troupe started")
	if got, want := m.run("cat", "/etc/troupe/agent.yaml"), settings+"\ndataDir: \"/media/troupe\"\ncontainerdNamespace: \"troupe\"\ncgroupParent: \"troupe\""; got != want {
		t.Errorf("the configuration is\n%s\nwant\n%s", got, want)
	}
	expectStarts("2")
	m.expect(succeeds, "rm -r /var/lib/troupe.old; troupe doctor || true", "free for /media/troupe")
	m.expect(succeeds, "troupe up -d --data-dir /media/troupe", "runs already")

	// Commands without --data-dir mean that cluster now, also after a reboot.
	m.expect(succeeds, "troupe down; troupe up -d --max-pods 60", "1 containers stopped", "service troupe started")
	expectStarts("3")
	m.powerOff()
	m.boot()
	m.run("sh", "-c", allowLoopDevices)
	expectStarts("4")
	m.expect(fails, "troupe down --purge", "default/notes")
	m.expect(succeeds, "troupe down --purge --delete-volumes; test ! -e /media/troupe; test ! -e /var/lib/troupe", "everything removed")
}

// TestJoiningWithTwoInterfaces joins two hosts that have the same address on their default route, as Vagrant's do.
func TestJoiningWithTwoInterfaces(t *testing.T) {
	t.Parallel()
	server, worker := bootWithPackage(t), bootWithPackage(t)
	if out, err := exec.Command("ip", "link", "add", "lan", "netns", server.init, "type", "veth", "peer", "name", "lan", "netns", worker.init).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for m, address := range map[*machine]string{server: "192.0.2.1", worker: "192.0.2.2"} {
		m.expect(succeeds, "troupe down --purge; ip address add "+address+`/24 dev lan; ip link set lan up
ip link add nat up type bridge; ip address add 10.0.2.15/24 dev nat; ip route add default via 10.0.2.2`)
	}
	newToken := func() string { return server.run("sh", "-c", "troupe token create --role node 2>/dev/null") }
	server.expect(succeeds, "troupe up -d")
	settings := worker.run("cat", "/etc/troupe/agent.yaml")
	const flags = " --name n2 --data-dir /media/troupe"
	out := worker.expect(fails, "troupe join "+newToken()+flags, "--advertise")
	if !strings.Contains(out, "error: this host cannot join, because it has the same IP address") || strings.Contains(out, "Job for") {
		t.Error("the error does not start with its cause")
	}
	if got := worker.run("cat", "/etc/troupe/agent.yaml"); got != settings {
		t.Errorf("the failed join has left the configuration\n%s", got)
	}

	server.expect(succeeds, "troupe up --detach --advertise 192.0.2.1")
	worker.expect(succeeds, "troupe join "+newToken()+flags, "service troupe started; node n2 is Ready")
	server.expect(succeeds, "troupe get node n2 -o wide", "192.0.2.2")
}
