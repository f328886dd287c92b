//go:build linux

package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/defaults"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// AgentFlags holds the agent's configuration. Flags override the configuration file. "troupe up" passes
// the flags that were set to trouped unchanged.
type AgentFlags struct {
	flags  *pflag.FlagSet
	config config.Config
	file   string

	fromService bool // locate has taken the data directory from the systemd service, because nothing selects an agent
}

// AddAgentFlags adds --config and the named agent flags, or all of them if only is empty.
func AddAgentFlags(flags *pflag.FlagSet, only ...string) *AgentFlags {
	f := &AgentFlags{flags: pflag.NewFlagSet("trouped", pflag.ContinueOnError), config: *config.Default()}
	config.AddFlags(f.flags, &f.config, "socket") // omit --socket, which is a global flag
	defaults.Unset(&f.config)                     // clears the pod and Service CIDRs, so that resolve can tell if they were specified
	f.flags.StringVar(&f.file, "config", "", "Agent configuration file (YAML); flags override it, and \"troupe config schema\" lists its keys")
	f.flags.VisitAll(func(fl *pflag.Flag) {
		if len(only) == 0 || fl.Name == "config" || slices.Contains(only, fl.Name) {
			flags.AddFlag(fl)
		}
	})
	return f
}

// complete loads the configuration file, applies the flags over it and fills in defaults.
func (f *AgentFlags) complete(socket string) error {
	if err := f.load(socket); err != nil {
		return err
	}
	return f.resolve()
}

// resolve completes the configuration with the name and the ranges that the agent will use.
func (f *AgentFlags) resolve() error {
	saved, _, _ := f.config.Dirs().Read() // the agent and "troupe doctor" report a damaged file
	defaults.Apply(&f.config, saved)
	return f.config.Complete()
}

// load reads the configuration file. That overwrites the values of flags, so load then sets them again.
func (f *AgentFlags) load(socket string) error {
	given := changedFlags(f.flags)
	if f.file != "" {
		if err := config.Load(&f.config, f.file); err != nil {
			return err
		}
	}
	for name, value := range given {
		if err := f.flags.Lookup(name).Value.Set(value); err != nil {
			return fmt.Errorf("--%s: %w", name, err)
		}
	}
	if socket != "" {
		f.config.Socket = socket
	}
	return nil
}

// selectsAgent reports whether the flags name an agent's configuration file or one of its directories.
func (f *AgentFlags) selectsAgent() bool {
	return f.file != "" || f.flags.Changed("data-dir") || f.flags.Changed("run-dir")
}

// locate completes the configuration of an existing agent, running or stopped. Paths that the user
// omitted come from what the agent recorded on disk. If nothing selects an agent, the settings of the systemd
// service apply. It returns [agentdirs.ErrElsewhere] if the user may mean a different agent than the one found.
func (f *AgentFlags) locate(socket string) error {
	var serviceData string
	if socket == "" && !f.selectsAgent() && exists(serviceConfig) {
		serviceData, f.file = findService(context.Background()).implicitAgent(findLastAgent(), defaultDirs())
	}
	f.fromService = serviceData != ""
	for flag, dir := range map[string]*string{"data-dir": &f.config.DataDir, "run-dir": &f.config.RunDir} {
		if !f.flags.Changed(flag) {
			*dir = "" // clear the default, to detect whether the file sets it
		}
	}
	if err := f.load(socket); err != nil {
		return err
	}
	f.config.DataDir = cmp.Or(serviceData, f.config.DataDir)
	bothDirsSet := f.config.DataDir != "" && f.config.RunDir != ""
	dirs, foundSocket, findErr := agentdirs.Find(f.config.Dirs(), f.config.Socket)
	if findErr != nil && !errors.Is(findErr, agentdirs.ErrElsewhere) {
		return findErr
	}
	if bothDirsSet && !f.flags.Changed("socket") { // explicit directories take precedence over an unknown TROUPE_SOCKET
		findErr = nil
	}
	f.config.Socket = foundSocket
	if err := errors.Join(f.flags.Set("data-dir", dirs.Data), f.flags.Set("run-dir", dirs.Run), f.resolve()); err != nil {
		return err
	}
	return findErr
}

// checkPurgeTarget fails if locate has selected the service's cluster in a directory that the user may not mean. After
// a purge of another agent, even an interrupted one, the same command would otherwise continue with that cluster.
func (f *AgentFlags) checkPurgeTarget() error {
	dirs := f.config.Dirs()
	if !f.fromService || dirs.Data == defaultDirs().Data || !holdsCluster(dirs) {
		return nil
	}
	if last, _, _ := agentdirs.At(f.config.Socket); last == dirs {
		return nil
	}
	return fmt.Errorf("nothing was changed: the service's data directory %s holds a cluster, but its agent was not the last to run since the boot: to delete that cluster, add --data-dir %s", dirs.Data, advice.Quote(dirs.Data))
}

// completeForStart completes the configuration of an agent that is about to start. If only a socket
// identifies the agent, its previous settings apply unless flags override them.
func (f *AgentFlags) completeForStart(socket string) error {
	if socket == "" || f.selectsAgent() {
		return f.complete(socket)
	}
	findErr := f.locate(socket)
	if findErr != nil && !errors.Is(findErr, agentdirs.ErrElsewhere) {
		return findErr
	}
	saved, _, err := f.config.Dirs().Read()
	if err != nil || saved.Socket == "" { // no previous agent, or it recorded no socket
		return err
	}
	if findErr != nil { // only a stopped agent can move to another socket
		if running, err := f.config.Dirs().Taken(); err != nil || running {
			return errors.Join(err, findErr)
		}
	}
	for flag, savedValue := range map[string]string{
		"name": saved.Node, "containerd-namespace": saved.ContainerdNamespace, "cgroup-parent": saved.CgroupParent,
		"pod-cidr": saved.PodCIDR, "service-cidr": saved.ServiceCIDR,
		"cluster-domain": cmp.Or(saved.ClusterDomain, f.config.ClusterDomain),
	} {
		if !f.flags.Changed(flag) {
			if err := f.flags.Set(flag, savedValue); err != nil {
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
	trial := f.config            // a copy, because Complete modifies it
	if trial.Complete() == nil { // the flags are valid together, so the caller's error has another cause
		return false
	}
	located := config.Default()
	located.DataDir = f.config.DataDir
	located.RunDir = f.config.RunDir
	located.Socket = f.config.Socket
	if located.Complete() != nil {
		return false
	}
	if pid, _ := located.Dirs().PID(); pid == 0 {
		return false
	}
	f.config = *located
	return true
}

// pinNames sets the flags for the containerd namespace and the parent cgroup, also in given, if they do not follow from
// the data directory's path. After a downgrade, the agent would otherwise derive other names, and start all containers
// a second time. staleFile means that the configuration file has been used with another data directory.
func (f *AgentFlags) pinNames(given flagValues, staleFile bool) error {
	dirs := f.config.Dirs()
	_, hasRun, _ := dirs.Read()
	namespace, cgroup := dirs.Names()
	for flag, name := range map[string]string{"containerd-namespace": namespace, "cgroup-parent": cgroup} {
		configured := f.flags.Lookup(flag).Value.String()
		fromStaleFile := staleFile && !f.flags.Changed(flag)
		replaceable := configured == "" || (fromStaleFile && hasRun)
		if replaceable && name != cmp.Or(configured, dirs.Name()) {
			given[flag] = name
			if err := f.flags.Set(flag, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// args returns the arguments for trouped. It omits empty flags that override nothing, because the keeper reuses
// the arguments after a downgrade, when the agent may not know such a flag.
func (f *AgentFlags) args() []string {
	const workDir = "." // against which a relative --config is resolved
	given := changedFlags(f.flags).withoutUnset(workDir)
	return append([]string{"--socket=" + f.config.Socket}, given.args()...)
}

// explicitSocket returns the socket from --socket or TROUPE_SOCKET, or "" if neither is set.
func explicitSocket(cmd *cobra.Command, a *connection.Agent) string {
	if cmd.Flags().Changed("socket") || os.Getenv("TROUPE_SOCKET") != "" {
		return a.Socket
	}
	return ""
}
