package local

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

const (
	// systemctlTimeout is long, because a host is busiest when all its services stop.
	systemctlTimeout  = 30 * time.Second
	systemctlAttempts = 3
	systemctlPause    = time.Second
)

// systemdIsStopping reports whether systemd is powering off or rebooting the host, and not only
// stopping or restarting the service.
func (p *process) systemdIsStopping(ctx context.Context) bool {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return false
	}
	p.extendStopTimeout("Stopping", systemctlAttempts*(systemctlTimeout+systemctlPause))
	stopping, err := isStopping(ctx, querySystemState, "/run/nologin")
	if err != nil {
		p.log.Warn("cannot query systemd's state; using /run/nologin to detect a host shutdown", "shutting_down", stopping, "error", err)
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
		if state := strings.TrimSpace(string(out)); err == nil || state != "" && state != "unknown" {
			return state == "stopping", nil
		}
		if attempt == systemctlAttempts {
			_, missing := os.Stat(nologin)
			return missing == nil, fmt.Errorf("systemctl is-system-running: %w", err)
		}
		time.Sleep(systemctlPause)
	}
}
