//go:build integration && long

package faults_test

import (
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/apps"
)

// The ordinary apps run on a worker behind NAT, and their clients arrive through a public server.
func workerAtHome(t *testing.T) {
	lab.Admit(t, 2)
	internet := lab.NewInternet(t)
	server := lab.NewHost(t, lab.Options{Name: "server", Switch: internet})
	server.Options.Flags = []string{"--advertise", server.Addr.String(), "--wireguard"}
	server.Up()

	home := internet.NewSite()
	line := lab.Link{Delay: 40 * time.Millisecond, Loss: 0.005, Down: 50_000, Up: 5000}
	changeLine := internet.SetLink(home.Router, line)
	token := server.JoinToken("node")
	worker := lab.Start(t, lab.Options{Name: "home", Switch: home.Switch, Flags: []string{"--join", token}})
	server.Troupe("cordon", server.Name)
	ordinary := apps.Deploy(t, server, apps.Options{
		Client: e2e.OutsideClient(t, server),
		Nodes:  func() []netip.Addr { return []netip.Addr{server.Addr} },
	})
	server.Troupe("uncordon", server.Name)

	t.Log("a download from a pod fills the uplink")
	const size = 8 << 20
	if got := len(server.Troupe("exec", "-n", apps.Project, "deployment/"+apps.Project, "--", "head", "-c", strconv.Itoa(size), "/dev/urandom")); got != size {
		t.Errorf("received %d bytes, want %d", got, size)
	}
	ordinary.Check(t, server, time.Now())

	t.Log("at 1 Mbit/s, a pod's Secret takes longer to arrive than a server may be silent")
	line.Down, line.Up = 1000, 1000
	changeLine(line)
	createLargeSecrets(server, "large", 1)
	server.TroupeIn(e2e.PodManifest("reader", "busybox", []string{"true"},
		"nodeName: "+worker.Name, "restartPolicy: Never", "volumes: [{name: large, secret: {secretName: large-0}}]"), "apply", "-f", "-")
	e2e.WaitOutput(t, server, "Completed", "get", "pod", "reader")
	if strings.Contains(agentLog(t, worker), "the server is not responding") {
		t.Error("the worker took its server for silent")
	}
	ordinary.Check(t, server, time.Now())
}
