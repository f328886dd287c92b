//go:build integration && long

package sandbox_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// An agent that creates and removes a sandbox in a loop is killed at random points of its CNI calls. The first
// plugin, scripted, only logs them to the file "calls".
// The node's cleanup fails the test if host-local has a reservation left.
func TestAgentKillsLeakNoAddress(t *testing.T) {
	n := scriptedNode(t, scripted, bridge, portmap)
	// The scripted plugin (plugins_test.go) runs this file for the pod a, and returns an empty result. The real bridge
	// plugin then allocates the address, which n.reserved lists.
	n.write("ADD-a", `echo '{}'; exit`)
	for range 100 {
		adds := strings.Count(n.read("calls"), "ADD")
		n.killAgent(func() {
			n.eventually("an ADD starts", func() bool { return strings.Count(n.read("calls"), "ADD") > adds })
			<-time.After(rand.N(150 * time.Millisecond)) // the moment of the kill
		})
	}
	n.restart()
	n.run(spec("a"))
	if len(n.reserved()) != 1 {
		t.Errorf("one pod has the reservations %v", n.reserved())
	}
}
