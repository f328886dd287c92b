package main

import (
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/must"
)

// runnableCommands returns Troupe's own commands by path, without the groups that only print their help.
func runnableCommands() map[string]*cobra.Command {
	all := map[string]*cobra.Command{}
	for _, cmd := range ownCommands(newRoot(genericiooptions.NewTestIOStreamsDiscard())) {
		if cmd.RunE != nil {
			all[pathOf(cmd)] = cmd
		}
	}
	return all
}

func TestEveryCommandStatesWhichFlagsItIgnores(t *testing.T) {
	commands := runnableCommands()
	for path := range commands {
		if _, listed := ignoredFlags[path]; !listed {
			t.Errorf("add %q to ignoredFlags: does it honour --namespace, the connection flags, and its own flags in every mode?", path)
		}
	}
	for path, rules := range ignoredFlags {
		cmd := commands[path]
		if cmd == nil {
			t.Errorf("there is no command %q", path)
			continue
		}
		for _, rule := range rules {
			for _, name := range rule.flags {
				if cmd.Flag(name) == nil {
					t.Errorf("%s has no flag --%s", path, name)
				}
			}
		}
	}
}

func TestEveryGlobalFlagIsClassified(t *testing.T) {
	withOwnRules := []string{"socket", "namespace", "match-server-version", "profile-output"}
	alwaysHonoured := []string{"v", "vmodule", "profile", "kuberc", "warnings-as-errors"}
	newRoot(genericiooptions.NewTestIOStreamsDiscard()).PersistentFlags().VisitAll(func(f *pflag.Flag) {
		if !slices.Contains(slices.Concat(clusterFlags, withOwnRules, alwaysHonoured), f.Name) && !strings.HasPrefix(f.Usage, "Has no effect") {
			t.Errorf("--%s: decide which commands ignore it", f.Name)
		}
	})
}

// Each command runs with a kubeconfig that does not exist. It must fail for that reason, or warn of the flag. The
// commands that work on an agent's directories do not run.
func TestEveryCommandHonoursKubeconfigOrWarns(t *testing.T) {
	dir := t.TempDir()
	composeFile := filepath.Join(dir, "compose.yaml")
	must.Succeed(t, os.WriteFile(composeFile, []byte("{name: shop, services: {x: {image: busybox}}}"), 0o600))
	validArguments := map[string]string{
		"check": "", "https acme": "", "compose exec": "x sh", "credential create": "--user=ann x", "credential revoke": "x", "dashboard link": "https://x.invalid",
		"history": "pods", "leave": "x", "notify add": "x https://x.invalid", "rolling-update": "x --rollback",
		"snapshot restore": composeFile, "token create": "--role=worker --ttl=30d", "upgrade": "--confirm",
	}
	placeholder := regexp.MustCompile(`^[A-Z|]+(\.\.\.)?$`)
	commands := runnableCommands()
	for _, path := range slices.Sorted(maps.Keys(commands)) {
		cmd := commands[path]
		line, isListed := validArguments[path]
		if connection.ScopeOf(cmd) == connection.HostScope { // SetScope refuses the flag
			continue
		}
		if !isListed && cmd.Flag("data-dir") != nil {
			if got := warningsOf(t, path+" --kubeconfig=x"); got != "kubeconfig" {
				t.Errorf("%s warns of %q", path, got)
			}
			continue
		}
		for _, word := range strings.Fields(cmd.Use) {
			if !isListed && placeholder.MatchString(word) {
				line += " x"
			}
		}
		if cmd.Parent().Name() == "compose" {
			line = "--file=" + composeFile + " " + line
		}
		missing := filepath.Join(dir, "missing")
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			// "compose run" needs one stream for both outputs.
			args := append([]string{"-c", `"$@" >&2`, "sh", quickestCLI(t)}, strings.Fields(path+" --kubeconfig="+missing+" "+line)...)
			r := troupeAs(t, exec.CommandContext(t.Context(), "sh", args...), filepath.Join(dir, "socket"), "")
			honoured, warned := strings.Contains(r.err, "kubeconfig "+missing), strings.Contains(r.err, "--kubeconfig has no effect")
			if honoured == warned {
				t.Errorf("honoured: %t, warned: %t:\n%s", honoured, warned, r.err)
			}
		})
	}
}

var ignoredFlagWarning = regexp.MustCompile(`Warning: --(\S+) has no effect`)

// warningsOf returns the flags of a command line that cause a warning. It does not run the command.
func warningsOf(t *testing.T, line string) string {
	t.Helper()
	var warnings strings.Builder
	root := newRoot(genericiooptions.IOStreams{Out: io.Discard, ErrOut: &warnings})
	cmd, rest, err := root.Find(strings.Fields(line))
	must.Succeed(t, err)
	must.Succeed(t, cmd.ParseFlags(rest))
	warnOfIgnoredFlags(&warnings, invocation{cmd, cmd.Flags().Args(), &connection.Agent{Credential: cmd.Flag("credential").Value.String()}})
	return strings.Join(namesOf(ignoredFlagWarning.FindAllStringSubmatch(warnings.String(), -1), func(m []string) string { return m[1] }), " ")
}

func TestWarningsOfIgnoredFlags(t *testing.T) {
	for line, want := range map[string]string{
		"backup -n shop":                           "namespace",
		"volume backup data -n shop":               "",
		"volume restore --missing -n shop":         "namespace",
		"volume ls -A -n shop":                     "namespace",
		"get pods -A -n shop":                      "",
		"members -n shop --cache-dir=x":            "",
		"compose up -d --ansi=never --profile=x":   "",
		"compose ls -p shop":                       "project-name",
		"check -n shop --context=x --as=ann":       "context as",
		"version --context=x":                      "",
		"version --client --context=x":             "context",
		"members --credential=f --socket=s":        "socket",
		"down --credential=f --socket=s":           "credential",
		"image ls --cluster":                       "",
		"image ls --cluster --node=m2":             "node",
		"restart web --timeout=1d":                 "",
		"restart web --timeout=1d --wait=false":    "timeout",
		"volume repository --read-only":            "read-only",
		"volume repository a /b --read-only":       "",
		"rolling-update web -f x --container=c":    "container",
		"members --profile-output=f":               "profile-output",
		"members --profile-output=f --profile=cpu": "",
	} {
		if got := warningsOf(t, line); got != want {
			t.Errorf("%s warns of %q, want %q", line, got, want)
		}
	}
}

func TestAWarningInAResponseBodyKeepsTheExitCode(t *testing.T) {
	streams, _, _, stderr := genericiooptions.NewTestIOStreams()
	root := newRoot(streams)
	must.Succeed(t, root.PersistentFlags().Set("warnings-as-errors", "true"))
	output.ServerWarning(io.Discard, "the image is large")
	if err := root.PersistentPostRunE(root, nil); err != nil || !strings.Contains(stderr.String(), "--warnings-as-errors has no effect") {
		t.Errorf("returned %v and printed %q, want only a warning", err, stderr)
	}
}

func TestGlobalFlagsApplyToGRPC(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, containers(t))
	troupe(t, s.Socket, "", "https", "status", "-v=6").failed(t, 0, "Objects/GetObject", "Objects/ListObjects")
	troupe(t, s.Socket, "", "https", "status", "--request-timeout=1ns").failed(t, 1, "within the --request-timeout of 1ns")
	troupe(t, s.Socket, "", "https", "status", "-n", "shop").failed(t, 0, "--namespace has no effect")
}
