// Command troupe-keeper writes the logs of containers, also while the agent is down, and
// restarts the agent. The agent starts it.
//
//	troupe-keeper --run-dir DIR   collects logs
//	troupe-keeper init            runs as process 1 of a pod that shares its process namespace
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"runtime/debug"

	"github.com/troupe-sh/troupe/internal/logqueue"
	"github.com/troupe-sh/troupe/runtime/keeper/daemon"
	"golang.org/x/sys/unix"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "troupe-keeper:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 1 && args[0] == "init" {
		return daemon.Init()
	}
	flags := flag.NewFlagSet("troupe-keeper", flag.ContinueOnError)
	runDir := flags.String("run-dir", "/run/troupe", "directory for the keeper's socket and state")
	readyFD := flags.Int("ready-fd", -1, "file descriptor to which the keeper writes \"ok\", or its error, after starting")
	if err := flags.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return nil
		}
		return err
	}
	if flags.NArg() > 0 {
		return fmt.Errorf("unknown argument %q", flags.Arg(0))
	}
	// The heap has few objects, so frequent collection is cheap and keeps the process small.
	debug.SetGCPercent(25)
	signal.Ignore(unix.SIGHUP, unix.SIGPIPE)
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM, unix.SIGINT)
	defer stop()

	// reportStartup sends "ok" or an error to the parent process, at most once.
	reportStartup := func(text string) {
		if *readyFD < 0 {
			return
		}
		ready := os.NewFile(uintptr(*readyFD), "ready")
		_, _ = ready.WriteString(text) // the parent may have exited
		_ = ready.Close()
		*readyFD = -1
	}
	err := daemon.Run(ctx, daemon.Config{
		RunDir: *runDir,
		Log:    slog.New(slog.NewTextHandler(logqueue.New(os.Stderr), nil)), // a stalled log must not delay fencing
		Ready:  func() { reportStartup("ok") },
	})
	if err != nil {
		reportStartup(err.Error())
	}
	return err
}
