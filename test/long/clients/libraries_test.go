//go:build integration

package clients_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// clientTimeout limits one run of a client, which waits for several conditions.
const clientTimeout = 10 * time.Minute

// TestPythonClient runs a script that uses the official Python client.
func TestPythonClient(t *testing.T) {
	t.Parallel()
	runClient(t, e2e.Start(t, "troupe-test"), nil, installed(t, "python/bin/python3"), "-B", "official.py", "--verbose")
}

// TestKr8s runs a script that uses the Python library kr8s.
func TestKr8s(t *testing.T) {
	t.Parallel()
	runClient(t, e2e.Start(t, "troupe-test"), nil, installed(t, "python/bin/python3"), "-B", "with_kr8s.py", "--verbose")
}

// TestNodeClient runs a script that uses the official Node.js client.
func TestNodeClient(t *testing.T) {
	t.Parallel()
	env := []string{"NODE_PATH=" + installed(t, "node/node_modules")}
	runClient(t, e2e.Start(t, "troupe-test"), env, installed(t, "node/bin/node"), "node.cjs")
}

// installed returns the path of a file that a script in the directory "programs" installs.
func installed(t *testing.T, name string) string {
	t.Helper()
	root, err := lab.Root()
	must.Succeed(t, err)
	path := filepath.Join(root, "bin", "clients", name)
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("%v: call \"make client-libraries\"", err)
	}
	return path
}

// runClient runs a program on h, in the directory testdata. KUBECONFIG names the unchanged output of
// "troupe kubeconfig". The test fails if the program does.
func runClient(t *testing.T, h *lab.Host, env []string, program string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), clientTimeout)
	defer cancel()
	c := h.Command(ctx, program, args...)
	c.Dir = "testdata"
	c.Env = append(append(os.Environ(), env...), "KUBECONFIG="+e2e.Kubeconfig(t, h))
	out, err := c.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatalf("%s: %v", filepath.Base(program), err)
	}
}

// startWithLargeImage is [e2e.Start] for an image that a busy host cannot unpack within a command's usual timeout.
func startWithLargeImage(t *testing.T, image string) *lab.Host {
	t.Helper()
	h := e2e.Start(t)
	ctx, cancel := context.WithTimeout(t.Context(), clientTimeout)
	defer cancel()
	if out, err := h.TroupeCommand(ctx, "image", "load", lab.Image(t, image)).CombinedOutput(); err != nil {
		t.Fatalf("load %s: %v: %s", image, err, out)
	}
	return h
}
