package main

import (
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// A command's scope decides whether it prefers the local agent to a kubeconfig. The steps of a disaster recovery must
// all reach the same cluster. With NodeScope, a local agent wins over KUBECONFIG.
func TestRecoveryCommandsShareAScope(t *testing.T) {
	root := newRoot(genericiooptions.NewTestIOStreamsDiscard())
	for _, path := range []string{"volume repository", "snapshot restore", "snapshot restore-from", "volume restore"} {
		cmd, _, err := root.Find(strings.Fields(path))
		if scope := connection.ScopeOf(cmd); err != nil || scope != connection.NodeScope {
			t.Errorf("%s has scope %d: %v", path, scope, err)
		}
	}
}

// connection.Scopes assigns scopes by command path, so renaming a command could silently change its scope.
func TestScopesNameCommands(t *testing.T) {
	paths := map[string]bool{}
	for _, cmd := range allCommands(newRoot(genericiooptions.NewTestIOStreamsDiscard())) {
		paths[cmd.CommandPath()] = true
		cmd.InheritedFlags() // panics if a shorthand of the command is also that of a global flag
	}
	for path := range connection.Scopes {
		if !paths[path] {
			t.Errorf("there is no command %q", path)
		}
	}
}

// These commands work on the local directories. Ignoring --context would affect another cluster than the user meant.
// failed (troupe_test.go) checks the exit code and standard error.
func TestHostCommandsRefuseKubeconfigFlags(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	dirs := []string{"--data-dir", filepath.Join(dir, "data"), "--run-dir", filepath.Join(dir, "run")}
	socket := filepath.Join(dir, "run", "troupe.sock")
	for _, command := range []string{"down", "doctor", "recover", "leave"} {
		troupe(t, socket, "", append([]string{command, "--context=x"}, dirs...)...).failed(t, 1, "acts only on this host and does not accept --context")
	}
	troupe(t, socket, "", append([]string{"snapshot", "restore", "f", "--context=x"}, dirs...)...).failed(t, 1, "--context names a remote server")
	troupe(t, socket, "", append([]string{"snapshot", "restore", "f", "--as=ann"}, dirs...)...).failed(t, 1, "does not accept --as")
}
