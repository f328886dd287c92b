//go:build integration

package manual_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestDeployFromCI sets up the account on a node, and runs the pipeline on a host without an agent. Both come from
// docs/apps/ci.md.
func TestDeployFromCI(t *testing.T) {
	t.Parallel()
	root, err := lab.Root()
	must.Succeed(t, err)
	page, err := os.ReadFile(filepath.Join(root, "docs", "apps", "ci.md"))
	must.Succeed(t, err)
	network, dir := lab.NewSwitch(t), t.TempDir()
	node := e2e.NewHost(t, lab.Options{Containerd: lab.StartContainerd(t), Switch: network})
	node.Options.Flags = []string{"--advertise", node.Addr.String()}
	node.Up()
	runner := lab.NewHost(t, lab.Options{Switch: network})
	run := func(h *lab.Host, commands string, env ...string) (string, error) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*e2e.Timeout)
		defer cancel()
		c := h.Command(ctx, "bash", "-ec", commands)
		c.Dir, c.WaitDelay = dir, e2e.Timeout
		c.Env = append(env, "PATH="+filepath.Join(root, "bin")+":"+os.Getenv("PATH"), "HOME="+dir)
		out, err := c.CombinedOutput()
		return string(out), err
	}
	steps := e2e.Steps(strings.ReplaceAll(string(page), "192.0.2.10", node.Addr.String()))
	// The page's last block is the pipeline. It pushes web.tar with the tag $COMMIT, applies web.yaml (two replicas),
	// and rolls back if the rollout fails. It authenticates with the token in the Secret ci/shop-token.
	setUp, pipeline := steps[:len(steps)-1], steps[len(steps)-1].Commands
	for _, s := range setUp {
		s.Run(t, func() (string, error) { return run(node, s.Commands, "TROUPE_SOCKET="+node.Socket) })
	}

	_, manifest, _ := strings.Cut(string(page), "```yaml\n")
	manifest, _, _ = strings.Cut(manifest, "```")
	must.Succeed(t, os.WriteFile(filepath.Join(dir, "web.yaml"), []byte(manifest), 0o644))
	release := func(commit, program, commands string) (string, error) {
		archive, err := suite.Busybox("web", v1.Config{Cmd: []string{"/bin/sh", "-c", program}, StopSignal: "SIGKILL"})
		must.Succeed(t, err)
		must.Succeed(t, os.WriteFile(filepath.Join(dir, "web.tar"), archive, 0o644))
		out, err := run(runner, commands, "COMMIT="+commit)
		t.Logf("commit %s:\n%s", commit, out)
		return out, err
	}
	_, err = release("good", "echo ok >/index.html; exec httpd -f -p 8080 -h /", pipeline)
	must.Succeed(t, err)
	// A canceled pipeline leaves a broken revision. The next failure must roll back past it, to the good one.
	untilCanceled, _, _ := strings.Cut(pipeline, "if ! troupe rollout status")
	_, err = release("canceled", "exit 2", untilCanceled)
	must.Succeed(t, err)
	out, err := release("broken", "exit 3", strings.Replace(pipeline, "--timeout 5m", "--timeout 3s", 1))
	// The releases differ only in their command, so the cluster already has their one layer.
	if err == nil || !strings.Contains(out, "0 of 1 layers sent") || !strings.Contains(out, "rolled back") || !strings.HasSuffix(out, "successfully rolled out\n") {
		t.Errorf("the broken release was not pushed, rolled back and reported: %v", err)
	}
	const state = "jsonpath={.spec.template.spec.containers[0].image} {.status.readyReplicas}"
	if got := node.Troupe("-n", "shop", "get", "deployment", "web", "-o", state); got != "registry.example.com/shop/web:good 2" {
		t.Errorf("image and ready pods after the rollback: %s", got)
	}

	node.Troupe("-n", "ci", "delete", "secret", "shop-token")
	if out, err := release("revoked", "true", pipeline); err == nil || strings.Contains(out, "pushed") {
		t.Error("the token works without its Secret")
	}
}
