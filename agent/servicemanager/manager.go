// Package servicemanager is the agent's side of its contract with the process that restarts it:
// systemd, or else the keeper (Troupe's log collector process). That process also holds the agent's
// listening sockets during a restart, so that clients wait instead of failing.
package servicemanager

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/agent/installation"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/runtime/keeper"
)

// startTimeout is how long start-up can take before the agent reports READY to systemd anyway.
const startTimeout = 30 * time.Second

// Config describes how the agent was started.
type Config struct {
	Dirs    agentdirs.Dirs
	Socket  string   // of the API
	Systemd *Systemd // nil unless the agent is a systemd service
	Restart bool     // the keeper is to restart the agent
	Log     *slog.Logger
	Monitor *hang.Monitor // kills the previous agent's keeper if it hangs; optional
}

// Manager is the connection to the service manager.
type Manager struct {
	Config
	// API is the unix socket. Clients that connect wait until the agent serves it.
	API *net.UnixListener

	inherited  sockets        // the previous agent's
	keeper     *keeper.Client // set by UseKeeper
	heldOutput []int          // the containers' FIFOs, until UseKeeper
	slowStart  *time.Timer    // reports READY after startTimeout
	removePID  func()         // set by Started
	restarting bool           // another agent will follow and take over the socket
}

// Open takes over the previous agent's sockets and opens the API's. It changes the umask for a
// moment, so nothing else may create files concurrently.
func Open(ctx context.Context, c Config) (*Manager, error) {
	m := &Manager{Config: c, restarting: c.Systemd != nil}
	m.slowStart = time.AfterFunc(startTimeout, func() {
		if err := c.Systemd.notify(nil, "READY=1", "STATUS=Waiting for containerd or other nodes"); err != nil {
			c.Log.Warn("cannot notify systemd that the agent is waiting", "error", err)
		}
	})
	if c.Monitor != nil { // a hung keeper would neither hand over its sockets nor let the runtime open
		m.heldOutput = keeper.HoldOutput(c.Dirs.Run)
		c.Monitor.Check(ctx, keeper.Process(c.Dirs.Run))
	}
	if err := m.openSockets(ctx); err != nil {
		m.slowStart.Stop()
		return nil, err
	}
	return m, nil
}

func (m *Manager) openSockets(ctx context.Context) (err error) {
	if m.Systemd != nil {
		m.inherited = m.Systemd.storedSockets
	} else if m.inherited, err = keeperSockets(ctx, m.Dirs); err != nil {
		return err
	}
	m.API, err = m.inherited.listenAPI(m.Socket)
	return err
}

// Close closes the API's socket, and removes its file unless another agent will follow.
func (m *Manager) Close() {
	m.slowStart.Stop()
	m.API.Close()
	if !m.restarting {
		os.Remove(m.Socket)
	}
}

// UseKeeper must be called before the methods that hold sockets or arrange restarts.
func (m *Manager) UseKeeper(k *keeper.Client) {
	m.keeper = k
	keeper.CloseAll(m.heldOutput) // k holds them now
	m.heldOutput = nil
}

// holdSocket keeps a socket open for the next agent. A nil socket releases the one with that name.
func (m *Manager) holdSocket(ctx context.Context, name string, socket syscall.Conn) error {
	if m.Systemd != nil {
		return m.Systemd.Hold(ctx, name, socket)
	}
	return m.keeper.Hold(ctx, name, socket)
}

// Guard hands the API's socket to the service manager. If m.Restart is set, it also asks the keeper to
// restart the agent after an unexpected exit.
func (m *Manager) Guard(ctx context.Context) error {
	os.Remove(m.Dirs.ShutdownMarker()) // left by an interrupted shutdown
	if err := m.holdSocket(ctx, clientSocket, m.API); err != nil || !m.Restart {
		return err
	}
	program, err := installation.NextAgent()
	if err != nil {
		return err
	}
	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	d := m.Dirs
	return m.keeper.Guard(ctx, keeper.Agent{
		PID: os.Getpid(), Args: append([]string{program}, os.Args[1:]...), Dir: dir, Env: os.Environ(),
		Output: d.Log(), PIDFile: d.PIDFile(),
	})
}

// Started writes the PID file, for which "troupe up" waits, and notifies systemd.
func (m *Manager) Started(status string) (err error) {
	m.slowStart.Stop()
	if m.removePID, err = m.Dirs.WritePID(); err != nil {
		return err
	}
	if err := m.Systemd.notify(nil, "READY=1", "STATUS="+status); err != nil {
		return fmt.Errorf("notify systemd that the agent is ready: %w", err)
	}
	return nil
}

// StatusService keeps the line of "systemctl status" up to date.
func (s *Systemd) StatusService(status func() string) lifecycle.Service {
	return lifecycle.Service{Name: "systemd-status", Purpose: "reports the node's health to systemd", Run: lifecycle.Loop(func(ctx context.Context) {
		shown := ""
		for lifecycle.Sleep(ctx, time.Second) {
			current := status()
			if current == shown {
				continue
			}
			if err := s.notify(nil, "STATUS="+current); err == nil {
				shown = current
			}
		}
	})}
}

// Signaled prepares the exit of a started agent after SIGTERM or SIGINT.
func (m *Manager) Signaled() {
	if m.Systemd == nil && m.requestRestart() {
		m.restarting = true
		m.Log.Info("agent is exiting and the keeper will restart it: use \"troupe down\" to stop it")
		return
	}
	m.Log.Info("agent is stopping")
	m.removePID()
}

// Failed prepares the exit of a started agent because of err. It returns err, or nil if err only
// asks for a restart and the keeper has agreed to that.
func (m *Manager) Failed(err error) error {
	m.restarting = m.Restart || m.Systemd != nil
	if errors.Is(err, lifecycle.ErrRestart) && m.requestRestart() {
		m.Log.Info(err.Error())
		return nil
	}
	return err
}

// requestRestart asks the keeper for another agent after an orderly exit, as in a package upgrade.
// "troupe down" and a host shutdown prevent that by removing the PID file.
func (m *Manager) requestRestart() bool {
	_, err := os.Stat(m.Dirs.PIDFile())
	return m.Restart && err == nil && m.keeper.Return(context.Background())
}
