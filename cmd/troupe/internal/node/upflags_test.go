//go:build linux

package node

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestAdvertiseWarnings(t *testing.T) {
	local := []net.Addr{&net.IPNet{IP: net.ParseIP("192.0.2.1")}, &net.IPNet{IP: net.ParseIP("2001:db8::1")}}
	for advertise, want := range map[string]int{"": 0, "192.0.2.1": 0, "192.0.2.1,2001:db8::1": 0, "192.0.2.2": 1, "192.0.2.1,2001:db8::2": 1} {
		if got := advertiseWarnings(advertise, local); len(got) != want {
			t.Errorf("--advertise %q: got %q, want %d warnings", advertise, got, want)
		}
	}
}

func TestOverriddenFlags(t *testing.T) {
	cluster := agentdirs.Settings{PodCIDR: "10.244.0.0/16", ServiceCIDR: "10.96.0.0/16", ClusterDomain: "cluster.local"}
	got := overriddenFlags(flagValues{"pod-cidr": "10.244.0.0/16,fd77::/56", "service-cidr": "10.97.0.0/16", "cluster-domain": "a.test"}, cluster)
	want := []string{"--service-cidr has no effect, because the cluster uses 10.96.0.0/16", "--cluster-domain has no effect, because the cluster uses cluster.local"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestServerFlagsExist(t *testing.T) {
	f, _, _ := parseAgentArgs(nil)
	for _, flag := range serverFlags {
		if f.flags.Lookup(flag) == nil || len(serverFlagWarnings(flagValues{flag: "x", "max-pods": "5"})) != 1 {
			t.Errorf("--%s does not exist, or gets no single warning", flag)
		}
	}
}

// No agent can start, so each command that is accepted ends with the error that trouped is missing.
func TestUpAndJoinArguments(t *testing.T) {
	t.Setenv("PATH", "")
	t.Setenv(agentdirs.JoinToken, "")
	for _, c := range []struct {
		command         func(*connection.Agent, genericiooptions.IOStreams) *cobra.Command
		args            string
		failure, stderr string
		token           string
	}{
		{NewUp, "-d --wait 5s --restart", "trouped was not found", "", ""},
		{NewUp, "--wait 5s --restart", "trouped was not found", "Warning: --wait has no effect without --detach\nWarning: --restart has no effect without --detach\n", ""},
		{NewJoin, "", "specify one join token", "", ""},
		{NewJoin, "a b", "specify one join token", "", ""},
		{NewJoin, "TOKEN --wait 5s", "trouped was not found", "", "TOKEN"},
	} {
		streams, _, _, stderr := genericiooptions.NewTestIOStreams()
		cmd := c.command(&connection.Agent{}, streams)
		cmd.SilenceUsage, cmd.SilenceErrors = true, true
		cmd.SetArgs(append(strings.Fields(c.args), "--name=n1", "--data-dir", t.TempDir(), "--run-dir", t.TempDir()))
		err := cmd.ExecuteContext(t.Context())
		if token := os.Getenv(agentdirs.JoinToken); err == nil || !strings.Contains(err.Error(), c.failure) || stderr.String() != c.stderr || token != c.token {
			t.Errorf("%s %s: got %v, %q and the token %q", cmd.Name(), c.args, err, stderr, token)
		}
	}
}

// The other directory was used with the same run directory before, as when the service has started at a boot.
func TestAnotherDataDirectoryIsAChange(t *testing.T) {
	dir := t.TempDir()
	other := agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}
	must.Succeed(t, other.Write(agentdirs.Settings{RunDir: other.Run}), os.Mkdir(filepath.Join(dir, "data"), 0o755), os.Symlink("data", filepath.Join(dir, "link")))
	running := agentProcess{flags: flagValues{"data-dir": "data", "run-dir": other.Run}, workDir: dir}
	for dataDir, want := range map[string]int{dir + "/data/": 0, dir + "/link": 0, other.Data: 1} {
		changes, err := running.changes(flagValues{"data-dir": dataDir, "run-dir": other.Run}, other)
		if err != nil || len(changes) != want {
			t.Errorf("--data-dir %s: got %+v, %v; want %d changes", dataDir, changes, err, want)
		}
	}
}
