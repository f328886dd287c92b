//go:build integration && long

package faults_test

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestLinks runs clusters on the links of docs/operate/links.md. Its rows use the default timeouts, so they run alone.
func TestLinks(t *testing.T) {
	for _, row := range []struct {
		name string
		run  func(*testing.T)
	}{{"home", workerAtHome}, {"continents", threeContinents}, {"slow-server", slowServer}, {"previous-release", previousRelease}} {
		if selected("links/" + row.name) {
			t.Run(row.name, row.run)
		}
	}
}

// createLargeSecrets creates PREFIX-0 and so on, each as large as a Helm release or an operator's CRD.
func createLargeSecrets(h *lab.Host, prefix string, count int) {
	data := make([]byte, 700_000)
	for i := range count {
		rand.Read(data)
		h.TroupeIn(string(data), "create", "secret", "generic", fmt.Sprint(prefix, "-", i), "--from-file=data=/dev/stdin")
	}
}

// addServer creates the next host of c behind a link, without starting it.
func addServer(c *lab.Cluster, link lab.Link) *lab.Host {
	h := c.Host(fmt.Sprint("m", len(c.Hosts)+1))
	c.Net.SetLink(h, link)
	if len(c.Hosts) > 0 {
		c.Invite(h, "server")
	}
	c.Hosts = append(c.Hosts, h)
	return h
}

func awaitVoters(t *testing.T, c *lab.Cluster) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, "all servers vote and are Ready", func() error { return c.Voters(c.Hosts[0], len(c.Hosts)) })
}

func agentLog(t *testing.T, h *lab.Host) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(h.Data, "trouped.log"))
	must.Succeed(t, err)
	return string(text)
}

// The round trips are 180 ms between the first two servers, and 140 and 300 ms from the third.
func threeContinents(t *testing.T) {
	c := lab.NewClusterWithoutConsul(t)
	for _, delay := range []time.Duration{5 * time.Millisecond, 85 * time.Millisecond, 65 * time.Millisecond} {
		h := addServer(c, lab.Link{Delay: delay, Loss: 0.001, Down: 100_000, Up: 100_000})
		h.Up()
	}
	awaitVoters(t, c)
	first, second, third := c.Hosts[0], c.Hosts[1], c.Hosts[2]
	if strings.Contains(agentLog(t, first), "stepping down") {
		t.Fatal("the leader stepped down while the others joined")
	}
	createLargeSecrets(second, "forwarded", 2)

	t.Log("commands that start just after the leader's loss succeed")
	c.Net.Cut(first)
	lost := time.Now()
	var commands sync.WaitGroup
	for _, args := range [][]string{
		{"create", "configmap", "during-election"},
		{"get", "secret", "forwarded-1"},
		{"token", "create", "--role", "node"},
		{"snapshot", "save", filepath.Join(t.TempDir(), "snapshot")},
	} {
		commands.Go(func() {
			if _, stderr, code := third.TryTroupe("", args...); code != 0 {
				t.Errorf("troupe %v: %s", args, stderr)
			}
			t.Logf("troupe %v returned after %s", args[:2], time.Since(lost))
		})
	}
	commands.Wait()
	c.Net.Heal()
	awaitVoters(t, c)
	first.Troupe("get", "configmap", "during-election")
}

var slowLine = lab.Link{Delay: 20 * time.Millisecond, Loss: 0.001, Down: 5000, Up: 5000}

func slowServer(t *testing.T) {
	c := lab.NewClusterWithoutConsul(t)
	c.Start(2, 0)
	first := c.Hosts[0]
	createLargeSecrets(first, "release", 16)

	slow := addServer(c, slowLine)
	var joining sync.WaitGroup
	defer joining.Wait()
	joining.Go(func() {
		out, stderr, code := slow.TryUp()
		t.Log(stderr, out)
		if code != 0 || !strings.Contains(stderr, "is catching up") {
			t.Errorf("up exited with %d, want 0 and a report of its progress", code)
		}
	})
	e2e.WaitOutput(t, first, "NodeNotReady", "get", "events") // a new server sends no heartbeats yet
	for _, args := range [][]string{{"members"}, {"why", "node", slow.Name}, {"why", "-A"}} {
		lab.Eventually(t, 30*time.Second, fmt.Sprint(args, " shows the progress"), func() error {
			out, stderr, _ := first.TryTroupe("", args...)
			if !strings.Contains(out, "is catching up") {
				return fmt.Errorf("it prints %s%s", out, stderr)
			}
			t.Log(out)
			return nil
		})
	}
	joining.Wait()
	awaitVoters(t, c)

	t.Log("large writes pass through the slow server")
	createLargeSecrets(slow, "forwarded", 2)

	t.Log("it follows the restore of a snapshot")
	snapshot := filepath.Join(t.TempDir(), "snapshot")
	first.Troupe("snapshot", "save", snapshot)
	first.Troupe("delete", "secret", "release-0")
	c.Leader(first).Troupe("snapshot", "restore", snapshot)
	e2e.WaitOutput(t, slow, "release-0", "get", "secret", "release-0")
	awaitVoters(t, c)
}

// The previous release leads this one, and then follows it.
func previousRelease(t *testing.T) {
	root, err := lab.Root()
	must.Succeed(t, err)
	previous := filepath.Join(root, "bin", "previous")
	c := lab.NewClusterWithoutConsul(t)
	for _, programs := range []string{previous, "", ""} {
		h := addServer(c, lab.Link{})
		h.Options.Programs = programs
		h.Up()
	}
	awaitVoters(t, c)
	old, current := c.Hosts[0], c.Hosts[1]
	createLargeSecrets(current, "led-by-previous", 1)
	if leader := c.Leader(current); leader != old {
		t.Fatalf("%s leads, want the previous release on %s", leader.Name, old.Name)
	}

	t.Log("another server of the previous release catches up on a slow line, and gets its vote from this release")
	old.Down()
	current.Troupe("delete", "node", old.Name)
	c.Hosts = slices.Delete(c.Hosts, 0, 1)
	createLargeSecrets(current, "led-by-current", 8)
	slow := c.Host("slow")
	slow.Options.Programs = previous
	c.Net.SetLink(slow, slowLine)
	c.Invite(slow, "server")
	c.Hosts = append(c.Hosts, slow)
	slow.Up()
	awaitVoters(t, c)
	slow.Troupe("get", "secrets", "led-by-previous-0", "led-by-current-7")
}
