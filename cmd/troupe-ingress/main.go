// Command troupe-ingress is the reverse proxy that serves Ingresses on a node. The agent starts
// it with the first route, and it keeps serving while the agent is down.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"runtime/debug"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/privileges"
	"github.com/troupe-sh/troupe/netproxy/ingress/server"
)

// controlFD is the listening control socket, which the agent passes.
const controlFD = 3

func main() {
	if err := run(os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "troupe-ingress:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	flags := flag.NewFlagSet("troupe-ingress", flag.ContinueOnError)
	runDir := flags.String("run-dir", "", "run directory of the agent, by which \"troupe down\" finds the process")
	logDir := flags.String("log-dir", "", "directory for the access log")
	build := flags.String("build", "", "identity of this program's file, by which the agent detects an upgrade")
	version := flags.Int("table-version", 1, "version of the agent's route table")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if *runDir == "" || *logDir == "" || flags.NArg() > 0 {
		return errors.New("this program is started by the agent: see \"troupe create ingress --help\"")
	}
	if *version != server.TableVersion {
		return errors.New("the agent is of another release: restart it")
	}
	socket, err := controlSocket()
	if err != nil {
		return err
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	slog.SetDefault(slog.New(slog.DiscardHandler)) // net/http logs what backends send, and a tenant could fill the disk
	accessLog, err := openAccessLog(*logDir, maxAccessLogBytes)
	if err != nil {
		log.Warn("cannot open the directory of the access log; requests are not logged", slog.Any("error", err))
	}
	if err := privileges.Drop(); err != nil {
		return err
	}
	signal.Ignore(unix.SIGHUP, unix.SIGPIPE)
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(200) // the live heap is small, so the default would collect very often
	}
	proxy := server.New(server.Config{Log: log, AccessLog: accessLog, Limits: server.DefaultLimits})
	proxy.Control(socket, *build) // blocks while the proxy serves
	return nil
}

func controlSocket() (*net.UnixListener, error) {
	f := os.NewFile(controlFD, "control")
	defer f.Close()
	l, err := net.FileListener(f)
	if err != nil {
		return nil, fmt.Errorf("open the control socket: %w", err)
	}
	socket, ok := l.(*net.UnixListener)
	if !ok {
		return nil, errors.New("the control socket is not a unix socket")
	}
	return socket, nil
}
