//go:build integration

package cni_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// faultyPlugin follows ptp. It prints and fails if the file COMMAND exists, and otherwise changes nothing.
const faultyPlugin = `#!/bin/sh
fault=$(dirname "$0")/$CNI_COMMAND
[ ! -e "$fault" ] || { cat "$fault"; exit 1; }
exec /usr/lib/cni/portmap
`

// pluginNode is a single node with the pod network cni. Its plugins, configuration and reservations are in dir.
type pluginNode struct {
	*lab.Host
	t   *testing.T
	dir string
}

func startPluginNode(t *testing.T) pluginNode {
	n := pluginNode{t: t, dir: t.TempDir()}
	n.Host = e2e.StartWith(t, lab.Options{
		Switch: lab.NewSwitch(t), Flags: []string{"--pod-network", "cni", "--cni-conf-dir", n.dir, "--cni-bin-dir", n.dir + ":/usr/lib/cni"},
	}, "troupe-test")
	n.write("faulty", faultyPlugin)
	return n
}

func (n pluginNode) configure() {
	n.write("10-pods.conflist", fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "pods", "plugins": [
		{"type": "ptp", "capabilities": {"ipRanges": true}, "ipam": {"type": "host-local", "dataDir": %q, "routes": [{"dst": "0.0.0.0/0"}]}},
		{"type": "faulty"}]}`, n.dir))
}

func (n pluginNode) write(name, text string) {
	if err := os.WriteFile(filepath.Join(n.dir, name), []byte(text), 0o755); err != nil {
		n.t.Fatal(err)
	}
}

func (n pluginNode) remove(name string) {
	if err := os.Remove(filepath.Join(n.dir, name)); err != nil {
		n.t.Fatal(err)
	}
}

func (n pluginNode) waitForReservations(count int) {
	n.t.Helper()
	lab.Eventually(n.t, e2e.Timeout, fmt.Sprintf("host-local has %d reservations", count), func() error {
		files, _ := filepath.Glob(n.dir + "/pods/10.*")
		if len(files) != count {
			return errors.New("it has " + strings.Join(files, ", "))
		}
		return nil
	})
}

// waitForReason waits until "troupe why", which wraps its lines, prints a text for the pod app.
func (n pluginNode) waitForReason(text string) {
	n.t.Helper()
	lab.Eventually(n.t, e2e.Timeout, "troupe why prints "+text, func() error {
		if out, stderr, _ := n.TryTroupe("", "why", "pod", "app"); !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
			return errors.New(out + stderr)
		}
		return nil
	})
}

// A missing CNI configuration and failing ADD and DEL calls are reported, and retried until they work. Writing the
// file ADD or DEL makes faultyPlugin fail that command. DEL must work even after the configuration is removed.
func TestPluginsProvideThePodNetwork(t *testing.T) {
	t.Parallel()
	n := startPluginNode(t)
	manifest := e2e.ShellPodManifest("app", "true", "ports: [{containerPort: 8080, hostPort: 8081}]") + "  nodeName: " + n.Name + "\n"
	n.TroupeIn(manifest, "apply", "-f", "-")
	n.waitForReason("no CNI configuration in " + n.dir)

	// In the CNI specification, error code 11 means "try again later".
	n.write("ADD", `{"code": 11, "msg": "the daemon is not running"}`)
	n.configure()
	n.waitForReason(`type="faulty" failed (add): the daemon is not running`)
	e2e.WaitOutput(t, n.Host, "the daemon is not running", "get", "events")
	n.remove("ADD")
	app := e2e.WaitPod(t, n.Host, "app", "is ready", e2e.IsReady)
	e2e.WaitHTTP(t, e2e.OutsideClient(t, n.Host), e2e.URL(n.Addr, 8081))

	n.Kill()
	n.Up()
	e2e.DeployWeb(t, n.Host, 1)
	e2e.WaitOutput(t, n.Host, "host: web-", "exec", "app", "--", "timeout", "5", "wget", "-qO-", "http://web/")
	if now := e2e.Pod(t, n.Host, "app"); e2e.ContainerID(now) != e2e.ContainerID(app) || now.Status.PodIP != app.Status.PodIP {
		t.Errorf("the agent's restart changed the pod: %+v", now.Status)
	}
	n.waitForReservations(2) // app, and the one pod of web

	n.write("DEL", "out of order")
	n.remove("10-pods.conflist")
	n.Troupe("delete", "pod", "app", "--wait=false")
	n.waitForReason("failed (delete): exit status 1: out of order")
	n.remove("DEL")
	e2e.WaitDeleted(t, n.Host, "app")
	n.waitForReservations(1)
}
