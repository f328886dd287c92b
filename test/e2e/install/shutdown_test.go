//go:build integration && long

package install_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestPoweringOffTerminatesPods runs the service under systemd. The pod takes longer to exit than
// the unit's stop timeout, which the agent must therefore extend.
func TestPoweringOffTerminatesPods(t *testing.T) {
	t.Parallel()
	// m is a host in its own namespaces, whose /media is m.dir/media for the test (package_test.go). The version is
	// arbitrary.
	m := newMachine(t)
	deb := m.build("0~1")
	m.boot()
	m.run("sh", "-ec", `mkdir /etc/systemd/system/troupe.service.d; printf '[Service]\nTimeoutStopSec=10\n' >/etc/systemd/system/troupe.service.d/short.conf`)
	m.run("dpkg", "-i", deb)
	m.waitServiceState("active")
	media := filepath.Join(m.dir, "media")
	image, err := os.ReadFile(lab.Image(t, "busybox"))
	if err == nil {
		err = errors.Join(os.WriteFile(filepath.Join(media, "busybox.tar"), image, 0o644), os.WriteFile(filepath.Join(media, "db.yaml"), []byte(`
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  volumes: [{name: out, hostPath: {path: /media}}]
  containers:
  - name: c
    image: busybox
    imagePullPolicy: Never
    command: [sh, -c, "trap 'echo TERM >>/out/log; sleep 13; echo flushed >>/out/log; exit' TERM; echo started >>/out/log; sleep 3600 & wait"]
    lifecycle: {preStop: {exec: {command: [sh, -c, "echo preStop >>/out/log"]}}}
    volumeMounts: [{name: out, mountPath: /out}]
`), 0o644))
	}
	if err != nil {
		t.Fatal(err)
	}
	await := func(want string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "the pod has logged: "+want, func() error {
			text, err := os.ReadFile(filepath.Join(media, "log"))
			if got := strings.Join(strings.Fields(string(text)), " "); err == nil && got != want {
				err = errors.New(got)
			}
			return err
		})
	}
	m.run("troupe", "image", "load", "/media/busybox.tar")
	m.run("troupe", "apply", "-f", "/media/db.yaml")
	await("started")

	// Restarting or stopping only the service must leave the pod alone.
	m.run("systemctl", "restart", "troupe")
	m.run("systemctl", "stop", "troupe")
	m.run("systemctl", "start", "troupe")
	await("started")

	m.run("systemctl", "poweroff") // of the PID namespace
	lab.Eventually(t, e2e.Timeout, "systemd has exited", func() error {
		if _, err := os.Readlink("/proc/" + m.init + "/exe"); err == nil {
			return errors.New("it is running")
		}
		return nil
	})
	await("started preStop TERM flushed")

	m.powerOff()
	m.boot()
	await("started preStop TERM flushed started")
	m.run("troupe", "wait", "--for=condition=Ready", "pod/db", "--timeout=2m")
	if taints := m.run("troupe", "get", "nodes", "-o", "jsonpath={.items[*].spec.taints}"); taints != "" {
		t.Errorf("the node has the taints %s", taints)
	}
}
