// Command trouped is the node agent. It serves the API and runs the pods that are bound to its
// node. On the journal's leader, it also runs the cluster's controllers and scheduler.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/troupe-sh/troupe/agent/daemon"
	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/installation"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/servicemanager"
	"github.com/troupe-sh/troupe/agent/upgrade"
	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/internal/journald"
	"github.com/troupe-sh/troupe/internal/redirect"
	"github.com/troupe-sh/troupe/runtime/credentialprovider"
	"github.com/troupe-sh/troupe/runtime/credentialprovider/helper"
	"github.com/troupe-sh/troupe/runtime/volume/external"
	"github.com/troupe-sh/troupe/runtime/volume/mounter"
)

// exitRestart makes systemd start the agent again.
const exitRestart = 75

// After these exit codes a restart does not help, so the systemd unit does not attempt one.
const (
	exitTaken    = 69 // another agent runs on the data directory
	exitSettings = 78 // the settings are wrong
)

func main() {
	restartWithoutHugePages()
	// Pods read the files and layers that the agent and its child processes create. Private files have modes of their own.
	syscall.Umask(0o022)
	redirect.GuardDefault()
	os.Exit(run(os.Args[1:]))
}

// run returns the exit code. Depending on args, this process is one of the agent's helper processes, a
// one-off check, or the agent itself.
func run(args []string) (code int) {
	if len(args) == 2 && args[0] == external.Command {
		return mount(args[1])
	}
	if len(args) == 1 && args[0] == credentialprovider.Command {
		return provideCredentials()
	}
	if len(args) == 2 && args[0] == upgrade.WatchdogCommand {
		return watchUpgrade("watchdog", upgrade.Watchdog, args[1])
	}
	if len(args) == 2 && args[0] == upgrade.GuardCommand {
		return watchUpgrade("guard", upgrade.Guard, args[1])
	}
	if len(args) > 0 && args[0] == checkreport.Command {
		return checkManifests(args[1:])
	}
	opts, err := parse(args)
	if errors.Is(err, pflag.ErrHelp) {
		return 0
	}
	if err != nil {
		fmt.Fprintln(journald.Stderr(), "trouped:", err)
		return exitSettings
	}
	if opts.CheckData {
		if err := json.NewEncoder(os.Stdout).Encode(datadir.Check(opts.Dirs())); err != nil {
			fmt.Fprintln(journald.Stderr(), "trouped:", err)
			return 1
		}
		return 0
	}
	if opts.CheckJoin {
		newServers, err := datadir.CheckJoin(opts)
		if err != nil {
			fmt.Fprintln(journald.Stderr(), "trouped:", err)
			return exitSettings
		}
		fmt.Println(newServers)
		return 0
	}
	startsAgent := !opts.Recover && !opts.RenewCA && opts.Restore.File == ""
	if p := opts.ImageCredentialProvider; p.Config != "" && startsAgent { // before a join spends its token
		if err := helper.Validate(p.Config, p.BinDir); err != nil {
			fmt.Fprintln(journald.Stderr(), "trouped: --image-credential-provider-config:", err)
			return exitSettings
		}
	}
	if opts.CheckUpgrade {
		if err := cmp.Or(datadir.CheckUpgrade(opts), upgrade.CheckPrograms()); err != nil {
			fmt.Fprintln(journald.Stderr(), "trouped:", err)
			return exitSettings
		}
		fmt.Println(build.Version())
		return 0
	}
	if startsAgent {
		// During an upgrade, Launch replaces this process with the new release's agent.
		if err := upgrade.Launch(opts.Dirs()); err != nil {
			fmt.Fprintln(journald.Stderr(), "trouped:", err)
			return 1
		}
		restoreLabels()
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	service := servicemanager.UnderSystemd() // nil without systemd
	began := time.Now()
	supervised := opts.Restart || service != nil
	err = daemon.RunWithAbort(ctx, opts, service, hangups(), func() { abort(ctx, supervised) })
	if err != nil {
		fmt.Fprintln(journald.Stderr(), "trouped:", err)
	}
	refused := lifecycle.RefusedError{}
	switch {
	case errors.Is(err, lifecycle.ErrRestart) && service == nil:
		execErr := replaceProcess()
		fmt.Fprintln(journald.Stderr(), "trouped: cannot restart; start the agent again:", execErr)
	case errors.Is(err, lifecycle.ErrRestart):
		return exitRestart
	case errors.Is(err, agentdirs.ErrTaken):
		return exitTaken
	case errors.As(err, &refused):
		return exitSettings
	}
	// systemd restarts the agent after a fixed second, so an agent in a crash loop delays its own exit.
	service.BackOff(ctx, opts.Dirs(), time.Since(began), err)
	if err != nil {
		return 1
	}
	return 0
}

// restoreLabels corrects the SELinux labels of this release, which an older agent may have unpacked without doing so.
// A failure does not stop the agent, because systemd might not be able to start another.
func restoreLabels() {
	release, ok := installation.Running()
	if !ok {
		return
	}
	if err := release.RestoreLabels(context.Background()); err != nil {
		fmt.Fprintln(journald.Stderr(), "trouped:", err)
	}
}

// abort ends an agent that cannot shut down in order. If nothing else would restart it, the process becomes
// the next agent, unless signaled has ended.
func abort(signaled context.Context, supervised bool) {
	if !supervised && signaled.Err() == nil {
		execErr := replaceProcess()
		fmt.Fprintln(journald.Stderr(), "trouped: cannot restart; start the agent again:", execErr)
	}
	os.Exit(1)
}

// replaceProcess restarts an agent that has no supervisor. It returns only if it fails.
func replaceProcess() error {
	program, err := installation.NextAgent()
	if err != nil {
		return err
	}
	return syscall.Exec(program, os.Args, os.Environ())
}

// mount is the process that an agent starts for the volumes of other storage systems.
func mount(settings string) (code int) {
	var s external.Settings
	err := json.Unmarshal([]byte(settings), &s)
	if err == nil {
		err = mounter.Serve(context.Background(), s, os.Stdin)
	}
	if err != nil {
		fmt.Fprintln(journald.Stderr(), "trouped mounter:", err)
		return 1
	}
	return 0
}

// provideCredentials is the process that an agent starts for an image credential provider plugin.
func provideCredentials() (code int) {
	if err := helper.Serve(os.Stdin); err != nil {
		fmt.Fprintln(os.Stderr, "trouped "+credentialprovider.Command+":", err)
		return 1
	}
	return 0
}

// watchUpgrade is one of the two processes that supervise the trial of another release.
func watchUpgrade(name string, watch func(context.Context, string, *slog.Logger) error, settings string) (code int) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // a closed standard error must not stop a rollback
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	log := slog.New(slog.NewTextHandler(os.Stderr, nil)).With("process", name)
	if err := watch(ctx, settings, log); err != nil {
		log.Error("cannot supervise the upgrade", "error", err)
		return 1
	}
	return 0
}

// hangups subscribes to SIGHUP, which would otherwise terminate an agent that is still starting.
func hangups() chan os.Signal {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGHUP)
	return c
}
