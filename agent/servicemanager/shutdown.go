package servicemanager

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

// exitTime is allowed for the agent's own exit, after the pods have stopped.
const exitTime = 30 * time.Second

// HostIsShuttingDown reports, after SIGTERM, whether the whole host is stopping. If so, it removes the
// shutdown marker and the PID file.
func (m *Manager) HostIsShuttingDown(ctx context.Context) bool {
	// "troupe down" writes the marker to have the pods terminated as in a host shutdown.
	markerExisted := os.Remove(m.Dirs.ShutdownMarker()) == nil
	if !markerExisted && !m.systemdIsStopping(ctx) {
		return false
	}
	os.Remove(m.Dirs.PIDFile()) // or the keeper would start the next agent, which would restart the pods
	return true
}

// ExtendStopTimeout asks systemd not to kill the agent during a step that takes up to d.
func (m *Manager) ExtendStopTimeout(status string, d time.Duration) {
	if err := m.Systemd.notify(nil, "STATUS="+status, fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", (d+exitTime).Microseconds())); err != nil {
		m.Log.Warn("cannot extend systemd's stop timeout", "error", err)
	}
}

const (
	// systemctlTimeout is long, because a host is busiest when all its services stop.
	systemctlTimeout  = 30 * time.Second
	systemctlAttempts = 3
	systemctlPause    = time.Second
)

// systemdIsStopping reports whether systemd is powering off or rebooting the host, and not only
// stopping or restarting the service.
func (m *Manager) systemdIsStopping(ctx context.Context) bool {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return false
	}
	m.ExtendStopTimeout("Stopping", systemctlAttempts*(systemctlTimeout+systemctlPause))
	stopping, err := isStopping(ctx, querySystemState, "/run/nologin")
	if err != nil {
		m.Log.Warn("cannot query systemd's state; using /run/nologin to detect a host shutdown", "shutting_down", stopping, "error", err)
	}
	return stopping
}

func querySystemState(ctx context.Context) ([]byte, error) {
	return exec.CommandContext(ctx, "systemctl", "is-system-running").Output()
}

// isStopping repeats query until it returns a state. If it never does, the error comes with a
// result from the file nologin, which systemd creates early in a shutdown. That file is only a
// fallback, because it also exists during boot and before a scheduled shutdown.
func isStopping(ctx context.Context, query func(context.Context) ([]byte, error), nologin string) (bool, error) {
	for attempt := 1; ; attempt++ {
		limited, cancel := context.WithTimeout(ctx, systemctlTimeout)
		out, err := query(limited) // systemctl fails for every state but running
		cancel()
		state := strings.TrimSpace(string(out))
		knownState := state != "" && state != "unknown"
		if err == nil || knownState {
			return state == "stopping", nil
		}
		if attempt == systemctlAttempts {
			_, statErr := os.Stat(nologin)
			return statErr == nil, fmt.Errorf("systemctl is-system-running: %w", err)
		}
		time.Sleep(systemctlPause)
	}
}
