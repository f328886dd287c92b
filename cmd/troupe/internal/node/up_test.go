//go:build linux

package node

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/envtest"
)

func TestMain(m *testing.M) { os.Exit(envtest.Run(m)) }

// An agent that is identified only by its socket restarts with its previous settings. The flag --name overrides the
// saved name, b.
func TestARestartKeepsTheAgentsSettings(t *testing.T) {
	dir := t.TempDir()
	d := agentdirs.Dirs{Data: filepath.Join(dir, "data"), Run: filepath.Join(dir, "run")}
	if err := os.MkdirAll(d.Data, 0o755); err != nil {
		t.Fatal(err)
	}
	err := d.Write(agentdirs.Settings{
		Node: "b", RunDir: d.Run, Socket: d.Socket(), ContainerdNamespace: "b", CgroupParent: "/b",
		PodCIDR: "10.1.0.0/16", ServiceCIDR: "10.2.0.0/16", ClusterDomain: "b.test",
	})
	if err != nil {
		t.Fatal(err)
	}
	f := AddAgentFlags(pflag.NewFlagSet("up", pflag.ContinueOnError))
	if err := f.flags.Set("name", "other"); err != nil {
		t.Fatal(err)
	}
	if err := f.completeForStart(d.Socket()); err != nil {
		t.Fatal(err)
	}
	args := f.args()
	for _, want := range []string{
		"--socket=" + d.Socket(), "--data-dir=" + d.Data, "--run-dir=" + d.Run, "--name=other", "--containerd-namespace=b",
		"--cgroup-parent=/b", "--pod-cidr=10.1.0.0/16", "--service-cidr=10.2.0.0/16", "--cluster-domain=b.test",
	} {
		if !slices.Contains(args, want) {
			t.Errorf("no %s in %q", want, args)
		}
	}
}

func TestAnEmptyJoinTokenIsAnError(t *testing.T) {
	t.Setenv("PATH", "") // so that no agent can start
	for _, token := range []string{"", " \t\n"} {
		cmd := NewUp(&connection.Agent{}, genericiooptions.NewTestIOStreamsDiscard())
		cmd.SilenceUsage, cmd.SilenceErrors = true, true
		cmd.SetArgs([]string{"--detach", "--data-dir", t.TempDir(), "--run-dir", t.TempDir(), "--join", token})
		if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), "--join is empty") {
			t.Errorf("--join %q: %v", token, err)
		}
	}
}
