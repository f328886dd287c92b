//go:build integration && long

package cni_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
)

// The agent is killed at random moments while it scales between one and three pods, which interrupts CNI ADD and
// DEL calls. Afterwards, the IPAM plugin host-local must have exactly one reserved address for each pod.
func TestAgentKillsAndARebootLeakNoAddress(t *testing.T) {
	t.Parallel()
	// This is a single node whose pods get addresses in 10.0.0.0/8 from the plugins ptp and host-local (pods_test.go).
	n := startPluginNode(t)
	n.configure()
	n.TroupeIn(e2e.RCManifest("app", 2, "troupe-test", "signals"), "apply", "-f", "-")
	e2e.WaitReady(t, n.Host, "app", 2)
	for cycle := range 100 {
		n.Troupe("scale", "rc", "app", fmt.Sprint("--replicas=", 1+cycle%2*2))
		<-time.After(rand.N(300 * time.Millisecond)) // the moment of the kill
		n.Kill()
		n.Up()
	}
	// The last cycle has scaled to three pods.
	e2e.WaitReady(t, n.Host, "app", 3)
	n.waitForReservations(3)

	n.Reboot()
	n.Up()
	for _, p := range e2e.Pods(t, n.Host, "app") {
		e2e.WaitOutput(t, n.Host, "inet 10.", "exec", p.Name, "--", "ip", "-4", "addr", "show", "eth0")
	}
	n.waitForReservations(3)
	n.Troupe("delete", "rc", "app")
	n.waitForReservations(0)
}
