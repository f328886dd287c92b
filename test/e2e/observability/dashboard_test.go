//go:build integration

package observability_test

import (
	"bufio"
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// busyService matches the row of a Service with two ready endpoints and a connection rate
// above zero. The unit depends on how fast the test polls, so any unit matches.
var busyService = regexp.MustCompile(`>2 of 2 ready</td><td [^>]*>[1-9][0-9.]*/(s|min|h)</td>`)

// openDashboard runs "troupe dashboard". It returns the URL, and a function that waits for words on a page.
func openDashboard(t *testing.T, h *lab.Host) (at string, shows func(page string, words ...string)) {
	ctx, cancel := context.WithCancel(t.Context())
	cmd := h.TroupeCommand(ctx, "dashboard")
	said, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait()
	})
	line, err := bufio.NewReader(said).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	at = strings.TrimSpace(line)
	return at, func(page string, words ...string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, fmt.Sprintf("/%s shows %q", page, words), func() error {
			text, err := e2e.Get(h, at+page)
			if err != nil {
				return err
			}
			for _, w := range words {
				if !strings.Contains(text, w) {
					return fmt.Errorf("no %q in %s", w, text)
				}
			}
			return nil
		})
	}
}

// The dashboard shows a real node's problems, its resource usage and a Service's traffic.
func TestTheDashboard(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	url := e2e.DeployWeb(t, h, 2)
	h.TroupeIn(e2e.PodManifest("broken", "troupe-test", []string{"exit", "3"}), "apply", "-f", "-")
	at, shows := openDashboard(t, h)
	shows("", "CrashLoopBackOff", "broken", "exited with code 3", " GiB of ")
	shows("object?of=nodes/"+h.Name, "Memory in the last", "free for images and containers", "broken")
	lab.Eventually(t, e2e.Timeout, "/services shows the Service's endpoints and connection rate", func() error {
		e2e.WaitHTTP(t, h, url) // opens one connection
		text, err := e2e.Get(h, at+"services?q=ns:"+h.Namespace)
		if err == nil && !busyService.MatchString(text) {
			err = fmt.Errorf("no match for %s in %s", busyService, text)
		}
		return err
	})
	h.TroupeIn(e2e.ShellPodManifest("chatty", `if [ -e /dev/shm/ran ]; then echo second run; sleep 1000; fi; touch /dev/shm/ran; echo first run; exit 1`, ""), "apply", "-f", "-")
	shows("logs?of=pods/"+h.Namespace+"/chatty", "</time>second run")
	shows("logs?previous=yes&of=pods/"+h.Namespace+"/chatty", "</time>first run")
	shows("events?q=ns:"+h.Namespace+"+warning", "BackOff", " ago", "Back-off restarting failed container")
	// Actors are the agent's supervised components. A pod has one in the control plane, and one on its node.
	broken := h.Namespace + ".broken"
	shows("actors?node="+h.Name+"&q="+broken, "control/controllers/pods/"+broken, "node/pods/"+broken)

	lab.Eventually(t, e2e.Timeout, "the browser shows it", func() error { // between its back-offs the pod runs
		shown := h.Exec("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run",
			"--disable-background-networking", "--disable-component-update", "--disable-sync",
			"--user-data-dir="+t.TempDir(), "--virtual-time-budget=3000", "--dump-dom", at+"pods?q=broken")
		if !strings.Contains(shown, "CrashLoopBackOff") || !strings.Contains(shown, ">Pause</button>") { // the page's script creates the button
			return fmt.Errorf("it shows:\n%s", shown)
		}
		return nil
	})
}
