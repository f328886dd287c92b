//go:build integration && long

package sleep_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/netproxy/hold"
	"github.com/troupe-sh/troupe/netproxy/nfqueue"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The test binds the node's netfilter queue first, which fails the agent as a missing module does. The queue holds
// connections to a workload that "sleeps" (is scaled to zero) until its pod runs. Without it, the workload must
// stay awake, and the cause must be reported.
func TestANodeThatCannotHoldConnections(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	var queue hold.Queue
	if err := h.In(func() (err error) {
		queue, err = nfqueue.Kernel{}.Listen(func(hold.Packet) {})
		return err
	}); err != nil {
		t.Fatal(err)
	}
	release := sync.OnceFunc(queue.Close)
	defer release()
	// deploy creates the Deployment, with an idle period of one second, and its Service (fixture_test.go). 7420 is the
	// number of Troupe's queue.
	web := app{kind: "Deployment", name: "web", replicas: 1, port: 80}
	svc := web.deploy(t, h)

	for _, args := range [][]string{{"why", "deployment", "web"}, {"why"}, {"why", "node", h.Name}} {
		lab.Eventually(t, e2e.Timeout, strings.Join(args, " ")+" names the cause", func() error {
			if out := strings.Join(strings.Fields(h.Troupe(args...)), " "); !strings.Contains(out, "cannot hold connections: bind netfilter queue 7420") {
				return fmt.Errorf("%s", out)
			}
			return nil
		})
	}
	e2e.WaitOutput(t, h, "cannot hold connections", "get", "events", "--field-selector=reason=CannotSleep")
	if asleep, err := web.sleeps(t, h); asleep || err != nil {
		t.Fatalf("sleeps = %t, want false; error: %v", asleep, err)
	}
	mustRequest(t, h, clusterURL(svc))

	release()
	web.waitAsleep(t, h)
	if out := h.Troupe("why", "-A"); strings.Contains(out, "cannot") {
		t.Errorf("the problem is still listed:\n%s", out)
	}
	mustRequest(t, h, clusterURL(svc))
}

// After a restore of the cluster's state, the first request must still wake the workload. node/sleep is the agent's
// component that holds connections, and a failure would put its name in the log.
func TestAWorkloadSleepsThroughARestore(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	web := app{kind: "Deployment", name: "web", replicas: 1, port: 80}
	svc := web.deploy(t, h)
	web.waitAsleep(t, h)
	snapshot := filepath.Join(t.TempDir(), "snapshot")
	h.Troupe("snapshot", "save", snapshot)
	h.Troupe("snapshot", "restore", snapshot)
	web.waitAsleep(t, h)
	mustRequest(t, h, clusterURL(svc))
	if log, err := os.ReadFile(filepath.Join(h.Data, "trouped.log")); err != nil || strings.Contains(string(log), "actor=node/sleep") {
		t.Errorf("the node's sleep actor failed (%v):\n%s", err, log)
	}
}
