//go:build integration

package node_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// finding is one line of "troupe doctor -o json".
type finding struct{ Check, Status, Found, Remedy string }

// runDoctor runs "troupe doctor", the host diagnostics, and returns the findings by check and the exit code.
func runDoctor(t *testing.T, h *lab.Host, args ...string) (map[string]finding, int) {
	t.Helper()
	out, stderr, code := h.TryTroupe("", append([]string{"doctor", "-o", "json", "--data-dir", h.Data, "--run-dir", h.Run}, args...)...)
	var all struct{ Checks []finding }
	if err := json.Unmarshal([]byte(out), &all); err != nil {
		t.Fatalf("doctor: exit code %d, %v: %s%s", code, err, out, stderr)
	}
	found := map[string]finding{}
	for _, f := range all.Checks {
		found[f.Check] = f
	}
	return found, code
}

// Doctor passes on a working host, and finds what is broken.
func TestDoctor(t *testing.T) {
	t.Parallel()
	containerd := lab.StartContainerd(t)
	h := e2e.NewHost(t, lab.Options{Containerd: containerd})
	found, code := runDoctor(t, h, "--containerd", containerd.Address)
	if code != 0 || found["agent"].Status != "WARN" || found["socket"].Status != "OK" || found["containerd"].Status != "OK" {
		t.Errorf("without an agent: exit code %d: %v", code, found)
	}
	h.Up()
	found, code = runDoctor(t, h)
	for check, f := range found {
		// The listed checks depend on the test host, so they may warn.
		if f.Status != "OK" && !slices.Contains([]string{"rights", "limits", "clock", "resolver", "memory", "disk"}, check) || f.Status == "FAIL" {
			t.Errorf("a check does not pass on a healthy node: %+v", f)
		}
	}
	if a := found["agent"].Found; code != 0 || !strings.Contains(a, "node "+h.Name+" is Ready") {
		t.Errorf("exit code %d, agent: %s", code, a)
	}

	// A second agent in the network namespace would overwrite the first one's rules.
	_, stderr, code := h.TryTroupe("", "up", "--detach", "--name", "second", "--data-dir", t.TempDir(), "--run-dir", t.TempDir())
	if code != 1 || !strings.Contains(stderr, "another agent, with other directories, is running in this network namespace") {
		t.Errorf("a second agent: exit code %d: %s", code, stderr)
	}

	containerd.Kill()
	lab.Eventually(t, e2e.Timeout, "the doctor finds that containerd is down and the node is not Ready", func() error {
		found, code = runDoctor(t, h)
		if code == 1 && found["containerd"].Status == "FAIL" && found["agent"].Status == "FAIL" {
			return nil
		}
		return fmt.Errorf("exit code %d: %+v, %+v", code, found["containerd"], found["agent"])
	})
	containerd.Start()
	lab.Eventually(t, e2e.Timeout, "doctor passes again", func() error {
		if found, code = runDoctor(t, h); code != 0 {
			return fmt.Errorf("%v", found)
		}
		return nil
	})

	if found, code = runDoctor(t, h, "--pod-cidr", "127.0.0.0/8"); code != 0 {
		t.Errorf("an overlap with only the loopback interface must pass: %+v", found["addresses"])
	}
	// The default pod range is 10.244.0.0/16.
	h.Exec("ip", "link", "add", "lan", "type", "veth")
	h.Exec("ip", "addr", "add", "10.244.200.1/24", "dev", "lan")
	if found, code = runDoctor(t, h); code != 1 || found["addresses"].Status != "FAIL" || !strings.Contains(found["addresses"].Found, "10.244.200.1/24") {
		t.Errorf("a host address in the pod range must fail: exit code %d: %+v", code, found["addresses"])
	}
	h.Exec("ip", "link", "del", "lan")
}
