//go:build integration && long

package upgrade_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// startInstalledCluster starts three servers and a worker that install has set up. On each, the keeper, a helper
// process, restarts an agent that exits.
func startInstalledCluster(t *testing.T, settings string, install func(*lab.Host)) *lab.Cluster {
	t.Helper()
	c := lab.NewClusterWithoutConsul(t)
	c.Settings = settings
	for i, role := range []string{"", "server", "server", "node"} {
		h := c.Host(fmt.Sprintf("m%d", i+1))
		h.Options.Restart = true
		install(h)
		if role != "" {
			c.Invite(h, role)
		}
		h.Up()
		c.Hosts = append(c.Hosts, h)
	}
	lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(c.Hosts[0], 3) })
	for _, h := range c.Hosts {
		h.LoadImages("busybox", "troupe-test")
	}
	return c
}

// newLaptop returns a host without an agent, whose commands use an administrator's kubeconfig.
func newLaptop(t *testing.T, c *lab.Cluster) *lab.Host {
	t.Helper()
	return lab.NewHost(t, lab.Options{Name: "laptop", Switch: c.Net, Env: []string{"TROUPE_SOCKET=", "KUBECONFIG=" + e2e.Kubeconfig(t, c.Hosts[0])}})
}

// startLoad runs pods and an at-most-once pod on every node, and sends requests to a Service and through each node's
// ingress. check verifies that nothing has restarted or failed. A node kills an at-most-once pod when its lease from
// the leader expires, so those pods detect an agent that is down for too long.
func startLoad(t *testing.T, c *lab.Cluster, client *lab.Host) (check func()) {
	t.Helper()
	first, worker := c.Hosts[0], c.Hosts[3]
	url := e2e.DeployWeb(t, first, 4)
	e2e.WaitRoundRobin(t, worker, url, 4)
	first.Troupe("create", "ingress", "web", "--rule=/*=web:80")
	traffic := []*e2e.Traffic{e2e.StartTraffic(t, worker, url)}
	for _, h := range c.Hosts {
		first.TroupeIn(fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: once-%s, labels: {app: once}, annotations: {troupe.sh/at-most-once: "true"}},
  spec: {nodeName: %[1]s, terminationGracePeriodSeconds: 1, containers: [{name: c, image: busybox, imagePullPolicy: Never, args: [sleep, "3600"]}]}}`, h.Name), "create", "-f", "-")
		e2e.WaitHTTP(t, client, "http://"+h.Addr.String()+"/")
	}
	for _, h := range []*lab.Host{c.Hosts[1], worker} {
		traffic = append(traffic, e2e.StartTraffic(t, client, "http://"+h.Addr.String()+"/"))
	}
	pods := func() map[string]e2e.Identity {
		return e2e.Identities(append(e2e.WaitReady(t, first, "web", 4), e2e.WaitReady(t, first, "once", 4)...))
	}
	before := pods()
	return func() {
		t.Helper()
		for _, r := range traffic {
			r.WaitResponses(t, 10)
			r.StopAndCheck(t)
		}
		e2e.CheckUnchanged(t, "the upgrade", before, pods())
	}
}

func upgradedNodes(out string) (names []string) {
	for _, m := range regexp.MustCompile(`(?m)^node/(\S+) upgraded`).FindAllStringSubmatch(out, -1) {
		names = append(names, m[1])
	}
	return names
}

// awaitTrial returns the process ID of the agent that the host has launched on trial. During a trial, a watchdog
// process rolls the new release back unless its agent stays healthy. A guard process does so if the watchdog dies.
func awaitTrial(t *testing.T, h *lab.Host) (pid string) {
	t.Helper()
	lab.Promptly(t, e2e.Timeout, h.Name+" launches the new agent", func() (err error) {
		pid, err = os.Readlink(filepath.Join(h.Run, "upgrade", "launched"))
		if pid != "" {
			_, err = os.Stat("/proc/" + pid)
		}
		return err
	})
	return pid
}

func killWatchdog(h *lab.Host) {
	for _, pid := range h.Processes("troupe-watchdog") {
		_ = unix.Kill(pid, unix.SIGKILL) // the command's result shows whether it has worked
	}
}

// TestUpgradeCommandUnderLoad upgrades three servers and a worker from a laptop with a crashing, a hanging and a good
// release. lab.NewRelease packs this checkout's programs with a version and a defect. With CrashesAtStart, the agent
// prints "this release is broken". --min-ready is how long a new agent must stay healthy. Followers are upgraded first,
// then the leader, then workers.
func TestUpgradeCommandUnderLoad(t *testing.T) {
	t.Parallel()
	old := lab.NewRelease(t, "1.0.0", lab.NoDefect)
	// With these timeouts, the hanging release would cost pods if the upgrade did not raise them.
	c := startInstalledCluster(t, "failure: {silence: 12s, election: 2s}", func(h *lab.Host) { h.Install(old) })
	laptop := newLaptop(t, c)
	check := startLoad(t, c, laptop)
	checkAllRun := func(release string) {
		t.Helper()
		for _, h := range c.Hosts {
			checkRelease(t, h, release)
		}
	}

	expectFailure(t, laptop, upgradeCommand(t, lab.NewRelease(t, "1.1.0", lab.CrashesAtStart)), "rolled back", "this release is broken", "stopped after 0 of 4")
	checkAllRun(old)

	// The node rolls back although the command is gone.
	hanging := lab.NewRelease(t, "1.1.1", lab.HangsWhenReady)
	ctx, interrupt := context.WithCancel(t.Context())
	command := laptop.TroupeCommand(ctx, upgradeCommand(t, hanging, "--timeout=30s", "--min-ready=1m")...)
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	followers := slices.DeleteFunc(slices.Clone(c.Hosts[:3]), func(h *lab.Host) bool { return h == c.Leader(c.Hosts[0]) })
	awaitTrial(t, followers[0])
	interrupt()
	_ = command.Wait() // it was killed

	// A dry run waits for that trial, and changes nothing.
	good := lab.NewRelease(t, "1.2.0", lab.NoDefect)
	if out := laptop.Troupe(upgradeCommand(t, good, "--dry-run")...); strings.Count(out, "upgrade to 1.2.0") != 4 {
		t.Fatal(out)
	}
	i, err := e2e.DialSDK(t, followers[0]).Installation(e2e.RequestContext(t))
	if err != nil || i.GetTrial().GetState() != messages.Trial_ROLLED_BACK || !strings.Contains(i.GetTrial().GetMessage(), "it does not respond") {
		t.Fatalf("after the hanging release: %v, %v", i, err)
	}
	checkAllRun(old)

	var server *httptest.Server
	if err := laptop.In(func() error { server = httptest.NewServer(http.FileServer(http.Dir(good))); return nil }); err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	leader := c.Leader(c.Hosts[0]).Name
	out := laptop.Troupe(upgradeCommand(t, server.URL, "--min-ready=1s")...)
	t.Log(out)
	if order := upgradedNodes(out); len(order) != 4 || order[2] != leader || order[3] != "m4" {
		t.Errorf("the nodes restarted in the order %v, want the leader %s third and the worker last", order, leader)
	}
	checkAllRun(good)
	for _, h := range c.Hosts {
		startPod(t, c.Hosts[0], h.Name)
		if releases, err := os.ReadDir(filepath.Join(h.Prefix(), "lib", "troupe", "releases")); err != nil || len(releases) != 2 {
			t.Errorf("%s must keep the new and the previous release: %v, %v", h.Name, releases, err)
		}
	}
	check()
}

// TestUpgradeFromTheEarliestVersion follows docs/reference/upgrade-steps.md from a7c0cfc: install.sh once
// on each node, and "troupe upgrade" from then on.
func TestUpgradeFromTheEarliestVersion(t *testing.T) {
	t.Parallel()
	c := startInstalledCluster(t, lab.SlowFailureDetection, func(h *lab.Host) { // that version's install.sh copied the programs into PREFIX/bin
		h.Options.Programs = filepath.Join(h.Prefix(), "bin")
		h.Exec("sh", "-ec", `mkdir -p "$1"; cp -L "$0"/* "$1"`, earliest(t), h.Options.Programs)
	})
	laptop := newLaptop(t, c)
	check := startLoad(t, c, laptop)
	release := lab.NewRelease(t, "1.0.0", lab.NoDefect)
	expectFailure(t, laptop, upgradeCommand(t, release), "m1: its version is older than this command", "m4: its version is older")

	laptop.Troupe("snapshot", "save", filepath.Join(t.TempDir(), "before.snapshot"))
	for _, h := range c.Hosts {
		h.Install(release)
		h.End() // the keeper restarts the agent
		lab.Eventually(t, e2e.Timeout, h.Name+" is healthy", func() error {
			i, err := e2e.DialSDK(t, h).Installation(e2e.RequestContext(t))
			if err == nil && i.GetProblem() != "" {
				err = errors.New(i.GetProblem())
			}
			return err
		})
		checkRelease(t, h, release)
	}
	if out := laptop.Troupe(upgradeCommand(t, release)...); len(upgradedNodes(out)) > 0 {
		t.Errorf("the nodes already run this release: %s", out)
	}
	next := lab.NewRelease(t, "1.1.0", lab.NoDefect)
	laptop.Troupe(upgradeCommand(t, next, "--min-ready=0")...)
	for _, h := range c.Hosts {
		checkRelease(t, h, next)
		startPod(t, c.Hosts[0], h.Name)
	}
	check()
}

// TestAnUnconfirmedReleaseIsNotKept offers a release that fails its check, and then takes the
// watchdog away from healthy and hanging agents: alone, with the guard, and with the whole host.
func TestAnUnconfirmedReleaseIsNotKept(t *testing.T) {
	t.Parallel()
	older, old := lab.NewReleaseOf(t, previous(t), "0.9.0", lab.NoDefect), lab.NewRelease(t, "1.0.0", lab.NoDefect)
	h := e2e.NewHost(t, lab.Options{Name: "m1", Restart: true})
	h.Install(older) // a cluster that this version creates may require features that the older one lacks
	h.Up()
	h.Troupe(upgradeCommand(t, old, "--min-ready=0")...)
	disturbUpgrade := func(release string, disturb func()) (stderr string) {
		t.Helper()
		// The previous trial's process may still run, which would satisfy awaitTrial.
		if err := os.RemoveAll(filepath.Join(h.Run, "upgrade", "launched")); err != nil {
			t.Fatal(err)
		}
		var output strings.Builder
		command := h.TroupeCommand(t.Context(), upgradeCommand(t, release, "--min-ready=2m")...)
		command.Stderr = &output
		if err := command.Start(); err != nil {
			t.Fatal(err)
		}
		awaitTrial(t, h)
		disturb()
		if err := command.Wait(); err == nil {
			t.Fatalf("the upgrade has succeeded: %s", &output)
		}
		return output.String()
	}

	// In this release, the program troupe-wireguard fails.
	expectFailure(t, h, upgradeCommand(t, lab.NewRelease(t, "1.0.1", lab.BrokenHelper)), "troupe-wireguard does not run", "no node was restarted")

	expectRollback := func(release string, disturb func()) {
		t.Helper()
		if stderr := disturbUpgrade(release, disturb); !strings.Contains(stderr, "the watchdog was stopped") {
			t.Errorf("want a rollback because of the stopped watchdog, got: %s", stderr)
		}
		checkRelease(t, h, old)
	}
	good, hanging := lab.NewRelease(t, "1.1.0", lab.NoDefect), lab.NewRelease(t, "1.1.1", lab.HangsAtStart)
	expectRollback(good, func() {
		lab.Eventually(t, e2e.Timeout, "the guard starts", func() error {
			if n := len(h.Processes("troupe-upgrade-guard")); n != 1 {
				return fmt.Errorf("%d guards are running", n)
			}
			return nil
		})
		h.KillProcesses("troupe-upgrade-guard")
		killWatchdog(h)
	})
	expectRollback(hanging, func() { killWatchdog(h) })

	disturbUpgrade(hanging, func() {
		h.Reboot()
		h.Up()
	})
	checkRelease(t, h, old)
	// The annotation that extends the node's failure timeouts during an upgrade must be gone.
	e2e.WaitOutput(t, h, "<none>", "get", "node", "m1", "--no-headers", "-o", `custom-columns=A:.metadata.annotations.troupe\.sh/upgrade-timeout`)

	t.Log("after a downgrade, the previous version's watchdog is killed")
	old = older
	h.Troupe(upgradeCommand(t, old, "--min-ready=0")...)
	expectRollback(lab.NewRelease(t, "1.1.2", lab.HangsWhenReady), func() {
		pid := awaitTrial(t, h)
		lab.Eventually(t, e2e.Timeout, "the new agent hangs", func() error {
			status, err := os.ReadFile("/proc/" + pid + "/status")
			if err == nil && !strings.Contains(string(status), "T (stopped)") {
				err = errors.New("it is running")
			}
			return err
		})
		killWatchdog(h)
	})
}

// TestANewFeatureWaitsForTheTrial uses a feature that only the new release has. It must be refused while a
// rollback is still possible.
func TestANewFeatureWaitsForTheTrial(t *testing.T) {
	t.Parallel()
	// The old agent declares the feature Troupe/olderFeature in place of Troupe/volumeImport.
	old, release := lab.NewRelease(t, "1.0.0", lab.LacksVolumeImport), lab.NewRelease(t, "1.1.0", lab.NoDefect)
	h := e2e.NewHost(t, lab.Options{Name: "m1", Restart: true})
	h.Install(old)
	h.Up()
	source := t.TempDir()
	if err := os.WriteFile(filepath.Join(source, "file"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	useFeature := []string{"volume", "import", "data", source, "--size", "16Mi"}

	command := h.TroupeCommand(t.Context(), upgradeCommand(t, release, "--min-ready=2m")...)
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	awaitTrial(t, h)
	// The new agent has reported its features once it has removed the one that only the old agent has.
	lab.Eventually(t, e2e.Timeout, "the new agent reports the node's status", func() error {
		if out, stderr, code := h.TryTroupe("", "get", "node", "m1", "-o", "jsonpath={.status.declaredFeatures}"); code != 0 || strings.Contains(out, "olderFeature") {
			return errors.New(out + stderr)
		}
		return nil
	})
	expectFailure(t, h, useFeature, "node m1 does not support importing volume data")
	killWatchdog(h)
	if command.Wait() == nil {
		t.Fatal("the upgrade has succeeded without its watchdog")
	}
	checkRelease(t, h, old)

	h.Troupe(upgradeCommand(t, release, "--min-ready=0")...)
	e2e.WaitOutput(t, h, "Troupe/volumeImport", "get", "node", "m1", "-o", "jsonpath={.status.declaredFeatures}")
	h.Troupe(useFeature...)
}
