package main

import (
	"io"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericiooptions"
)

// Each command is mistyped by appending "q", and takes the place of % in several command lines. The correct
// spelling must pass.
func TestEveryMistypedSubcommandGetsASuggestion(t *testing.T) {
	root := newRoot(genericiooptions.NewTestIOStreamsDiscard())
	var warnings strings.Builder
	for _, cmd := range allCommands(root) {
		path := strings.TrimPrefix(cmd.CommandPath(), "troupe ")
		for _, line := range []string{"% data", "-n shop % data --unknown", "% data --help", "help %"} {
			args := strings.Fields(strings.Replace(line, "%", path+"q", 1))
			if err := checkArguments(root, args, io.Discard); err == nil || !strings.Contains(err.Error(), strconv.Quote(cmd.Name())) {
				t.Errorf("%s: got %v, want a suggestion of %q", args, err, cmd.Name())
			}
		}
		for _, line := range []string{path, path + " -n shop", path + " --help", "help " + path, "__complete " + path + " x"} {
			if err := checkArguments(root, strings.Fields(line), &warnings); err != nil {
				t.Errorf("%s: %v", line, err)
			}
		}
		if err := checkArguments(root, strings.Fields(path+" data"), &warnings); err != nil && !cmd.HasSubCommands() {
			t.Errorf("%s: %v", path, err)
		}
	}
	// ignoresArguments lists the kubectl commands that ignore extra arguments. Each has warned once about "data".
	if n := strings.Count(warnings.String(), "\n"); n != len(ignoresArguments) {
		t.Errorf("want a warning for each of %q:\n%s", ignoresArguments, &warnings)
	}
	for _, line := range []string{"actors -A registry -o wide", "apply -f a b", "help get pods"} {
		if err := checkArguments(root, strings.Fields(line), io.Discard); err != nil {
			t.Errorf("%s: %v", line, err)
		}
	}
}

// Without a subcommand, Troupe's group "volume" prints its help and succeeds, while "set" exits with 1 as in kubectl.
// has and failed (troupe_test.go) check for success and for an exit code, and then for the texts.
func TestExitCodesOfCommandGroups(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "absent")
	troupe(t, socket, "", "volume", "bakcup", "data").failed(t, 1, `did you mean "backup"`)
	troupe(t, socket, "", "help", "nonsense").failed(t, 1, "unknown command")
	troupe(t, socket, "", "volume").has(t, "Available Commands")
	troupe(t, socket, "", "set").failed(t, 1, "Available Commands")
}
