//go:build linux

package node

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/troupe-sh/troupe/cmd/internal/config"
	"github.com/troupe-sh/troupe/cmd/internal/defaults"
	"github.com/troupe-sh/troupe/cmd/internal/place"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// AgentFlags are an agent's settings: from flags, over those of a file. "up"
// passes the flags that were given on to trouped as they are.
type AgentFlags struct {
	flags  *pflag.FlagSet
	config config.Config
	file   string
}

// AddAgentFlags adds --config and the flags of settings: all, or the named ones.
func AddAgentFlags(flags *pflag.FlagSet, only ...string) *AgentFlags {
	f := &AgentFlags{flags: pflag.NewFlagSet("trouped", pflag.ContinueOnError), config: *config.Default()}
	config.AddFlags(f.flags, &f.config, "socket") // which every command has
	defaults.Unset(&f.config)
	f.flags.StringVar(&f.file, "config", "", "Agent configuration file (YAML); flags override it, and \"troupe config schema\" lists its keys")
	f.flags.VisitAll(func(fl *pflag.Flag) {
		if len(only) == 0 || fl.Name == "config" || slices.Contains(only, fl.Name) {
			flags.AddFlag(fl)
		}
	})
	return f
}

// complete reads the file, over which flags go, and fills in the rest.
func (f *AgentFlags) complete(socket string) error {
	if err := f.load(socket); err != nil {
		return err
	}
	return f.resolve()
}

// resolve completes the configuration with the name and the ranges that the agent will use.
func (f *AgentFlags) resolve() error {
	last, _, _ := f.config.Dirs().Read() // the agent and "troupe doctor" report a damaged file
	defaults.Apply(&f.config, last)
	return f.config.Complete()
}

func (f *AgentFlags) load(socket string) error {
	given := map[*pflag.Flag]string{}
	f.flags.VisitAll(func(fl *pflag.Flag) {
		if fl.Changed {
			given[fl] = fl.Value.String()
		}
	})
	if f.file != "" {
		if err := config.Load(&f.config, f.file); err != nil {
			return err
		}
	}
	for fl, value := range given {
		if err := fl.Value.Set(value); err != nil {
			return fmt.Errorf("--%s: %w", fl.Name, err)
		}
	}
	if socket != "" {
		f.config.Socket = socket
	}
	return nil
}

// locate is complete for a command that acts on an agent that is there, or was:
// what is not said of where it lives, the agent itself has left word of. The error
// is [place.ErrElsewhere] if another may be meant than the one that is found.
func (f *AgentFlags) locate(socket string) error {
	for flag, dir := range map[string]*string{"data-dir": &f.config.DataDir, "run-dir": &f.config.RunDir} {
		if !f.flags.Changed(flag) {
			*dir = "" // not the default: the file may say it
		}
	}
	if err := f.load(socket); err != nil {
		return err
	}
	whole := f.config.DataDir != "" && f.config.RunDir != ""
	dirs, at, unsure := place.Find(f.config.Dirs(), f.config.Socket)
	if unsure != nil && !errors.Is(unsure, place.ErrElsewhere) {
		return unsure
	}
	if whole && !f.flags.Changed("socket") { // an environment that nothing is known of changes nothing then
		unsure = nil
	}
	f.config.Socket = at
	if err := errors.Join(f.flags.Set("data-dir", dirs.Data), f.flags.Set("run-dir", dirs.Run), f.resolve()); err != nil {
		return err
	}
	return unsure
}

// begin is complete for the start of an agent. A socket alone names one that was
// there before: it begins again as it was, unless flags say otherwise.
func (f *AgentFlags) begin(socket string) error {
	if socket == "" || f.file != "" || f.flags.Changed("data-dir") || f.flags.Changed("run-dir") {
		return f.complete(socket)
	}
	unsure := f.locate(socket)
	if unsure != nil && !errors.Is(unsure, place.ErrElsewhere) {
		return unsure
	}
	last, _, err := f.config.Dirs().Read()
	if err != nil || last.Socket == "" { // none was there, or one that left no word
		return err
	}
	if unsure != nil { // an agent that is down may begin again at another socket
		if running, err := f.config.Dirs().Taken(); err != nil || running {
			return errors.Join(err, unsure)
		}
	}
	for flag, was := range map[string]string{
		"name": last.Node, "containerd-namespace": last.ContainerdNamespace, "cgroup-parent": last.CgroupParent,
		"pod-cidr": last.PodCIDR, "service-cidr": last.ServiceCIDR,
		"cluster-domain": cmp.Or(last.ClusterDomain, f.config.ClusterDomain),
	} {
		if !f.flags.Changed(flag) {
			if err := f.flags.Set(flag, was); err != nil {
				return err
			}
		}
	}
	return f.config.Complete()
}

// completeForRunningAgent handles flags that are valid only together with those of a running
// agent, such as --consul without --cluster. It resolves only the directories and the socket,
// and reports whether an agent runs there.
func (f *AgentFlags) completeForRunningAgent() bool {
	if given := f.config; given.Complete() == nil { // the error was not about their combination
		return false
	}
	located := config.Default()
	located.DataDir, located.RunDir, located.Socket = f.config.DataDir, f.config.RunDir, f.config.Socket
	if located.Complete() != nil {
		return false
	}
	if pid, _ := located.Dirs().PID(); pid == 0 {
		return false
	}
	f.config = *located
	return true
}

// args are the flags that were given, for trouped.
func (f *AgentFlags) args() []string {
	return append([]string{"--socket=" + f.config.Socket}, changedFlags(f.flags).args()...)
}

// socketNamed is the socket that a flag or the environment names.
func socketNamed(cmd *cobra.Command, a *connection.Agent) string {
	if cmd.Flags().Changed("socket") || os.Getenv("TROUPE_SOCKET") != "" {
		return a.Socket
	}
	return ""
}
