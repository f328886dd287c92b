//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/doctor"
	"github.com/troupe-sh/troupe/cmd/internal/teardown"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// This file implements "troupe up --detach" for an agent that is already running: it reads the agent's
// flags from /proc, merges the new ones, restarts the agent if a setting changed, and rolls back on
// failure.

// flagValues are flags of trouped, by name.
type flagValues map[string]string

func changedFlags(flags *pflag.FlagSet) flagValues {
	values := flagValues{}
	flags.VisitAll(func(fl *pflag.Flag) {
		if fl.Changed {
			values[fl.Name] = fl.Value.String()
		}
	})
	return values
}

func (v flagValues) args() (args []string) {
	for _, name := range slices.Sorted(maps.Keys(v)) {
		args = append(args, "--"+name+"="+v[name])
	}
	return args
}

// parseAgentArgs parses a command line of trouped.
func parseAgentArgs(args []string) (*AgentFlags, flagValues, error) {
	flags := pflag.NewFlagSet("trouped", pflag.ContinueOnError)
	f := AddAgentFlags(flags)
	flags.String("socket", "", "")
	flags.Bool("restart", false, "")
	err := flags.Parse(args)
	return f, changedFlags(flags), err
}

// config returns the configuration of an agent with these flags and that working directory.
func (v flagValues) config(dir string) (config.Values, error) {
	f, _, err := parseAgentArgs(v.args())
	if err != nil {
		return nil, err
	}
	if f.file != "" {
		f.file = absoluteIn(dir, f.file)
	}
	if err := f.load(v["socket"]); err != nil {
		return nil, err
	}
	return f.config.Values(), nil
}

// withoutUnset drops the empty flags that override neither a default nor the configuration file.
// The keeper reuses the arguments after a downgrade, when the agent may not know such a flag.
func (v flagValues) withoutUnset(dir string) flagValues {
	kept := maps.Clone(v)
	for name, value := range v {
		if value != "" {
			continue
		}
		with, withErr := kept.config(dir)
		delete(kept, name)
		without, withoutErr := kept.config(dir)
		if withErr != nil || withoutErr != nil || !maps.Equal(with, without) {
			kept[name] = value
		}
	}
	return kept
}

// checkResolvConf fails if an agent with these flags could not use its --resolv-conf file.
func (v flagValues) checkResolvConf(dir string) error {
	values, err := v.config(dir)
	file := values["resolvConf"]
	if err != nil || file == "" {
		return err
	}
	return doctor.CheckResolvConf(absoluteIn(dir, file))
}

// agentProcess is how a running agent was started.
type agentProcess struct {
	pid      int
	flags    flagValues
	workDir  string
	env      []string
	detached bool // started by "troupe up --detach", or restarted by the keeper process after that
}

// inspectAgent reads from /proc how the agent was started. A detached agent's stdout is its log file.
func inspectAgent(pid int, d agentdirs.Dirs) (*agentProcess, error) {
	proc := fmt.Sprintf("/proc/%d/", pid)
	split := func(text []byte) []string { return strings.Split(strings.TrimSuffix(string(text), "\x00"), "\x00") }
	args, argsErr := os.ReadFile(proc + "cmdline")
	env, envErr := os.ReadFile(proc + "environ")
	dir, dirErr := os.Readlink(proc + "cwd")
	output, outputErr := os.Readlink(proc + "fd/1")
	_, flags, flagsErr := parseAgentArgs(split(args)[1:])
	if err := errors.Join(argsErr, envErr, dirErr, outputErr, flagsErr); err != nil {
		return nil, fmt.Errorf("inspect the running agent, process %d: %w", pid, err)
	}
	p := &agentProcess{pid: pid, flags: flags, workDir: dir, detached: strings.HasPrefix(output, d.Log())}
	p.env = slices.DeleteFunc(split(env), func(v string) bool { return strings.HasPrefix(v, agentdirs.JoinToken+"=") })
	if _, err := os.Stat(dir); err != nil { // it was deleted
		p.workDir = "/"
	}
	return p, nil
}

// mergeFlags returns the agent's flags, overridden by the given ones. Relative paths become absolute if
// the agent has another working directory than this command.
func (p *agentProcess) mergeFlags(given flagValues) (flagValues, error) {
	cwd, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	next := maps.Clone(p.flags)
	for name, value := range given {
		relativePath := value != "" && config.IsPath(name) && !filepath.IsAbs(value)
		if relativePath && cwd != p.workDir {
			value = filepath.Join(cwd, value)
		}
		next[name] = value
	}
	return next.withoutUnset(p.workDir), nil
}

// changes compares the settings in force with those that the flags next would give.
func (p *agentProcess) changes(next flagValues, d agentdirs.Dirs) ([]config.Change, error) {
	wanted, err := next.config(p.workDir)
	if err != nil {
		return nil, err
	}
	current := config.Default().Values()
	if current.Read(d.RunningConfig()) != nil { // the agent could not write it
		if current, err = p.flags.config(p.workDir); err != nil {
			return nil, err
		}
	}
	saved, _, err := d.Read()
	if err != nil {
		return nil, err
	}
	resolved := map[string]string{ // the running agent's values, where it has filled in a default
		"name": saved.Node, "socket": saved.Socket, "containerd": saved.Containerd, "containerd-namespace": saved.ContainerdNamespace,
		"cgroup-parent": saved.CgroupParent, "pod-cidr": saved.PodCIDR, "service-cidr": saved.ServiceCIDR, "cluster-domain": saved.ClusterDomain,
		"pod-network": config.BuiltinNetwork,
	}
	if saved.CNI {
		resolved["pod-network"] = config.CNINetwork
	}
	changes := current.Changes(wanted)
	if i := slices.IndexFunc(changes, func(c config.Change) bool { return c.Flag == "pod-network" }); i >= 0 {
		changes[i].From = resolved["pod-network"]
	}
	if changes, err = rangeChanges(changes, wanted, saved); err != nil {
		return nil, err
	}
	// Drop the changes that only spell out a value that the agent already uses.
	return slices.DeleteFunc(changes, func(c config.Change) bool {
		if c.Flag == "data-dir" || c.Flag == "run-dir" { // the paths may be spelled differently
			return agentdirs.Same(absoluteIn(p.workDir, c.From), absoluteIn(p.workDir, c.To))
		}
		return c.Fixed && c.To == resolved[c.Flag]
	}), nil
}

// selectRunningAgent points the command at the data directory that the agent in its run directory really uses. It
// fails if that agent has another socket.
func (u *upCommand) selectRunningAgent() error {
	if locked, err := u.dirs.Taken(); err == nil && !locked {
		owner, known, _ := agentdirs.At(u.agent.Socket) // without it, the settings still show another directory
		if known && owner.Run == u.dirs.Run {
			u.dirs = owner
		}
	}
	saved, _, err := u.dirs.Read()
	if err != nil || saved.Socket == "" || agentdirs.Same(saved.Socket, u.agent.Socket) {
		return err
	}
	return fmt.Errorf("the running agent listens at %s, not at %s: pass that path to --socket, or stop the agent and its pods with %q first", saved.Socket, u.agent.Socket, u.dirs.Command("down"))
}

// fixedSettingError refuses a change that needs the agent's pods to stop.
func (u *upCommand) fixedSettingError(c config.Change) error {
	err := fmt.Errorf("%s cannot change from %q to %q while the agent is running, because its pods depend on it: omit it, or stop the agent and its pods with %q first", c.Name(), c.From, c.To, u.dirs.Command("down"))
	if c.Flag == "data-dir" {
		return fmt.Errorf("%w; the cluster stays in %s unless you then move that directory", err, u.dirs.Data)
	}
	return err
}

// update applies the command's flags to the agent that is running. Flags that the command
// omits keep their values.
func (u *upCommand) update(ctx context.Context, pid int, given flagValues) error {
	if err := u.selectRunningAgent(); err != nil {
		return err
	}
	u.progress.waitFor("the check of the join token")
	rejoin, err := u.checkJoin(ctx)
	if err != nil {
		return err
	}
	running, err := inspectAgent(pid, u.dirs)
	if err != nil {
		return err
	}
	asService := running.flags["config"] == serviceConfig && !running.detached && u.service.installed
	next, err := running.mergeFlags(given)
	if err != nil {
		return err
	}
	var changes []config.Change
	if len(given) > 0 || asService {
		if changes, err = running.changes(next, u.dirs); err != nil {
			return err
		}
	}
	var changedSettings []string
	for _, c := range changes {
		if c.Fixed { // a restart cannot apply it
			return u.fixedSettingError(c)
		}
		changedSettings = append(changedSettings, c.Name())
	}
	restartFlagChanged := (next["restart"] == "true") != (running.flags["restart"] == "true")
	if running.detached && restartFlagChanged {
		changedSettings = append(changedSettings, "--restart")
	}
	if !asService {
		u.warnOfNextBoot("")
	}
	if value := given["restart"]; !running.detached && value != "" && (value == "true") != asService {
		u.warnAll([]string{`--restart has no effect on an agent that systemd or a foreground "troupe up" has started`})
	}
	if rejoin {
		changedSettings = append(changedSettings, "--join")
	}
	if len(changedSettings) > 0 {
		if err := next.checkResolvConf(running.workDir); err != nil {
			return fmt.Errorf("%w; the agent keeps running with its previous settings", err)
		}
	}
	switch {
	case len(changedSettings) == 0:
		u.progress.waitFor("the agent to respond")
		node, err := u.waitReady(ctx)
		if isBlockedError(err) {
			return err
		}
		if err != nil {
			return fmt.Errorf("the agent is already running as process %d, but: %w", pid, err)
		}
		fmt.Fprintf(u.Out, "%s: the agent, process %d, runs already\n", node, pid)
		return nil
	case asService && next["config"] == serviceConfig:
		return u.restartService(ctx, changes, given, changedSettings)
	case running.detached:
		return u.restartDetached(ctx, running, next, changedSettings)
	}
	return fmt.Errorf("cannot apply %s: the agent, process %d, was not started by \"troupe up --detach\" with such flags: change its settings where it is started, and restart it there; pods keep running", strings.Join(changedSettings, ", "), pid)
}

// checkJoin fails if the running agent is not a member of the token's cluster. It reports
// whether the agent needs the token to find that cluster's servers.
func (u *upCommand) checkJoin(ctx context.Context) (needed bool, err error) {
	if u.join == "" {
		return false, nil
	}
	check := exec.CommandContext(ctx, u.trouped, "--check-join", "--data-dir="+u.dirs.Data, "--run-dir="+u.dirs.Run)
	check.Env = []string{agentdirs.JoinToken + "=" + u.join}
	out, err := check.Output()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		return false, errors.New(strings.TrimPrefix(strings.TrimSpace(string(exit.Stderr)), "trouped: "))
	}
	return strings.TrimSpace(string(out)) == "true", err
}

func (u *upCommand) announceRestart(changedSettings []string) {
	fmt.Fprintf(u.ErrOut, "restarting the agent to apply %s; pods keep running\n", strings.Join(changedSettings, ", "))
}

// restartDetached replaces the agent, and restores the previous one if the new one fails.
func (u *upCommand) restartDetached(ctx context.Context, running *agentProcess, next flagValues, changedSettings []string) error {
	old, err := teardown.Find(u.dirs)
	if err != nil {
		return err
	}
	restart := func(ctx context.Context, flags flagValues, env []string) error {
		u.progress.waitFor("the previous agent to exit")
		if _, err := old.End(ctx); err != nil {
			return err
		}
		agent := exec.Command(u.trouped, flags.args()...)
		agent.Dir, agent.Env = running.workDir, env
		return u.startDetached(ctx, agent)
	}
	u.announceRestart(changedSettings)
	if err = restart(ctx, next, append(slices.Clone(running.env), os.Environ()...)); err == nil {
		return nil
	}
	return u.rollBack(ctx, err, func(ctx context.Context) error { return restart(ctx, running.flags, running.env) })
}

// restartService stores the given flags in the service's configuration file, and restores
// that file if the agent fails with them.
func (u *upCommand) restartService(ctx context.Context, changes []config.Change, given flagValues, changedSettings []string) error {
	restore, err := storeServiceFlags(slices.DeleteFunc(changes, func(c config.Change) bool {
		_, isGiven := given[c.Flag]
		return !isGiven // the file has it already
	}))
	if err != nil {
		return err
	}
	u.announceRestart(changedSettings)
	if err = u.startService(ctx, "restart", u.join); err == nil || restore == nil {
		return err
	}
	return u.rollBack(ctx, err, func(ctx context.Context) error {
		if err := restore(); err != nil {
			return err
		}
		return u.startService(ctx, "restart", "")
	})
}

// storeServiceFlags edits the service's configuration file. restore is nil without changes.
func storeServiceFlags(changes []config.Change) (restore func() error, err error) {
	if len(changes) == 0 {
		return nil, nil
	}
	if restore, err = config.EditFile(serviceConfig, changes); err != nil {
		return nil, fmt.Errorf("the agent runs as a systemd service: %w, then run \"troupe up --detach\"", err)
	}
	return restore, nil
}

// rollBack runs restore with a new deadline, because the failure may have been the timeout. An
// agent that is up keeps its new settings: it may be waiting for other servers to get theirs.
func (u *upCommand) rollBack(ctx context.Context, failure error, restore func(context.Context) error) error {
	if isBlockedError(failure) {
		return failure // the host is at fault, not the settings
	}
	if u.agentHasStarted() {
		return fmt.Errorf("%w\nthe agent keeps running with the new settings; the control plane may lack a quorum", failure)
	}
	ctx, cancel := u.withWait(context.WithoutCancel(ctx))
	defer cancel()
	if err := restore(ctx); err != nil {
		return fmt.Errorf("%w\nit did not start with its previous settings either: %w", failure, err)
	}
	if saved, _, _ := u.dirs.Read(); saved.PodCIDR6.IsValid() && u.flags.config.NetworkOptions().DualStack() {
		return fmt.Errorf("%w\nIPv6 is on and stays on; otherwise the agent is running with its previous settings again", failure)
	}
	return fmt.Errorf("%w\nthe agent is running with its previous settings again", failure)
}
