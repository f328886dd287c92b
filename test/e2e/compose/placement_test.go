//go:build integration && long

package compose

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// In each group of PVCs, no running pod mounts both members: only a finished Job connects "left" and "right",
// only a sleeping service "pages" and "cache", and only a Deployment with zero replicas "one" and "two".
// A group that was split over two nodes could never be mounted again.
const connectedVolumes = `
services:
  seed:
    image: busybox
    command: sh -c 'echo left >/left/file; echo right >/right/file'
    volumes: ["left:/left", "right:/right"]
  left:
    <<: *idle
    volumes: ["left:/data"]
    depends_on: {seed: {condition: service_completed_successfully}}
  right:
    <<: *idle
    volumes: ["right:/data"]
    depends_on: {seed: {condition: service_completed_successfully}}
  sleeper:
    image: busybox
    command: sh -c 'echo awake >/pages/index.html; exec httpd -f -h /pages'
    init: true
    volumes: ["pages:/pages", "cache:/cache"]
    x-troupe: {sleep: 2s, port: 80}
  stopped: {<<: *idle, volumes: ["one:/one", "two:/two"]}
volumes: {left: {}, right: {}, pages: {}, cache: {}, one: {}, two: {}}`

func TestConnectedVolumesMoveAndFailOverTogether(t *testing.T) {
	t.Parallel()
	cluster := e2e.StartCluster(t, 1, 2)
	server := cluster.Hosts[0]
	server.LoadImages("busybox")
	server.Namespace = "connected"
	p := newProject(t, server, connectedVolumes)
	server.Troupe("cordon", "m2", "m3")
	p.compose("up")
	server.Troupe("uncordon", "m2", "m3")
	p.Troupe("scale", "deployment/stopped", "--replicas=0")
	e2e.WaitOutput(t, server, "Sleeping", "get", "deployment", "sleeper")
	p.Troupe("wait", "--for=delete", "pod", "-l", "app.kubernetes.io/name in (sleeper, stopped)", "--timeout=2m")

	t.Log("a move takes the whole group")
	p.Troupe("volume", "move", "left", "--to", "m2")
	p.Troupe("volume", "move", "pages", "--to", "m2")
	p.Troupe("volume", "move", "one", "--to", "m2")
	p.waitForVolumes("m2", "left", "right", "pages", "cache", "one", "two")

	t.Log("a drain has two destinations, and must not split a group")
	p.Troupe("drain", "m2", "--move-volumes")
	if one, two := p.volumeRow("one"), p.volumeRow("two"); slices.Contains(one, "m3") != slices.Contains(two, "m3") {
		t.Fatalf("the drain split a group: %v and %v", one, two)
	}
	e2e.WaitOutput(t, server, "awake", "exec", "deployment/left", "--", "wget", "-qO-", "http://sleeper/")
	if !slices.Contains(p.volumeRow("left"), "m3") {
		p.Troupe("volume", "move", "left", "--to", "m3")
	}

	t.Log("the group fails over automatically")
	p.write("compose.override.yaml", `services: {seed: {x-troupe: {standby: "@every 5s", failover: 1s}}}`)
	p.compose("up")
	p.waitForVolumes("m1", "left", "right") // the node of the standby copies
	cluster.Hosts[2].Unplug()
	p.Troupe("taint", "nodes", "m3", "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
	for _, service := range []string{"left", "right"} {
		e2e.WaitOutput(t, server, "m1", "get", "pods", "-l", "app.kubernetes.io/name="+service, "-o", "jsonpath={.items[*].spec.nodeName}")
		e2e.WaitOutput(t, server, service+"\n", "exec", "deployment/"+service, "--", "cat", "/data/file")
	}
}

// volumeRow returns the words of a PVC's row in "troupe volume ls".
func (p *project) volumeRow(pvc string) []string {
	for line := range strings.Lines(p.Troupe("volume", "ls")) {
		if strings.HasPrefix(line, pvc+" ") {
			return strings.Fields(line)
		}
	}
	return nil
}

// waitForVolumes waits until a node has each PVC's volume or standby copy.
func (p *project) waitForVolumes(node string, pvcs ...string) {
	p.t.Helper()
	for _, pvc := range pvcs {
		lab.Eventually(p.t, e2e.Timeout, pvc+" is on "+node, func() error {
			if row := p.volumeRow(pvc); !slices.Contains(row, node) {
				return fmt.Errorf("listed as %v", row)
			}
			return nil
		})
	}
}
