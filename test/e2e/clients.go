package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/lab"
)

// RequestContext returns a context for one request.
func RequestContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// Kubeconfig writes an administrator's kubeconfig for the host and returns its path.
func Kubeconfig(t *testing.T, h *lab.Host) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "kubeconfig")
	if err := os.WriteFile(file, []byte(h.Troupe("kubeconfig")), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// DialSDK connects the Go SDK to the host's agent until the test ends.
func DialSDK(t *testing.T, h *lab.Host) *sdk.Client {
	t.Helper()
	c, err := sdk.Dial(h.Socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// WaitOutput repeats a troupe command until its standard output contains want.
func WaitOutput(t *testing.T, h *lab.Host, want string, args ...string) {
	t.Helper()
	lab.Eventually(t, Timeout, fmt.Sprintf("%v prints %q", args, want), func() error {
		stdout, stderr, _ := h.TryTroupe("", args...)
		unwrapped := strings.Join(strings.Fields(stdout), " ") // "troupe why" wraps its lines
		if !strings.Contains(stdout, want) && !strings.Contains(unwrapped, want) {
			return fmt.Errorf("%s%s", stdout, stderr)
		}
		return nil
	})
}

// Actor is one item of "troupe actors -o json".
type Actor struct {
	Path        string
	State       string
	Restarts    int64 `json:",string"`
	LastFailure string
}

// Actors returns the actors of the host's agent, by path.
func Actors(t *testing.T, h *lab.Host) map[string]Actor {
	t.Helper()
	var all struct{ Items []Actor }
	if err := json.Unmarshal([]byte(h.Troupe("actors", "-o", "json")), &all); err != nil {
		t.Fatal(err)
	}
	out := map[string]Actor{}
	for _, a := range all.Items {
		out[a.Path] = a
	}
	return out
}

// Tasks returns the process ID of each running container on the host, by container ID.
func Tasks(h *lab.Host) map[string]int {
	out := map[string]int{}
	for line := range strings.Lines(h.Ctr("tasks", "ls")) {
		f := strings.Fields(line)
		if len(f) < 3 || f[2] != "RUNNING" {
			continue
		}
		if pid, err := strconv.Atoi(f[1]); err == nil {
			out[f[0]] = pid
		}
	}
	return out
}

// PushImage stores the test image named archive in a registry as repoTag.
func PushImage(t *testing.T, r *suite.Registry, repoTag, archive string) {
	t.Helper()
	if err := r.Push(repoTag, lab.ImageOf(t, archive)); err != nil {
		t.Fatal(err)
	}
}
