//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// The systemd service that the distribution packages install.
const (
	serviceName   = "troupe.service"
	serviceConfig = "/etc/troupe/agent.yaml"
	serviceJoin   = "/run/troupe-join.env" // environment file with the join token
)

// scriptServiceUnit is where install.sh puts the unit.
const scriptServiceUnit = "/usr/local/lib/systemd/system/" + serviceName

// systemctl runs systemctl and returns its output. It does nothing on a host without systemd.
func systemctl(ctx context.Context, args ...string) (text string, hasSystemd bool, err error) {
	if !exists("/run/systemd/system") {
		return "", false, nil
	}
	out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput()
	text = strings.TrimSpace(string(out))
	if err != nil {
		err = fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, text)
	}
	return text, true, err
}

// serviceInstalled reports whether systemd has loaded the agent's unit.
func serviceInstalled(ctx context.Context) bool {
	state, hasSystemd, err := systemctl(ctx, "show", "--value", "--property=LoadState", serviceName)
	return hasSystemd && err == nil && state == "loaded"
}

// startService has systemd start or restart the agent, and returns when its node is Ready.
func startService(ctx context.Context, a *connection.Agent, d agentdirs.Dirs, verb, join string, out io.Writer) (err error) {
	started := time.Now()
	if err := d.SetRemoved(""); err != nil { // clear the record of an earlier removal
		return err
	}
	if join != "" {
		defer func() { err = errors.Join(err, os.Remove(serviceJoin)) }()
		if err := os.WriteFile(serviceJoin, []byte(agentdirs.JoinToken+"="+join+"\n"), 0o600); err != nil {
			return err
		}
	}
	if _, _, err := systemctl(ctx, verb, serviceName); err != nil {
		return fmt.Errorf("%w\n%s", err, serviceLog(ctx, started))
	}
	node, err := waitReady(ctx, a, d)
	if err != nil {
		return fmt.Errorf("the troupe service has started, but: %w\n%s", err, serviceLog(ctx, started))
	}
	fmt.Fprintf(out, "service troupe started; %s\n", node.stringWithElapsed(started))
	return nil
}

// serviceLog returns the end of what the service has logged since a time.
func serviceLog(ctx context.Context, since time.Time) string {
	out, err := exec.CommandContext(context.WithoutCancel(ctx), "journalctl", "--unit", serviceName, "--output=cat", "--no-pager",
		fmt.Sprint("--lines=", logTail), fmt.Sprint("--since=@", since.Unix())).Output()
	if err != nil {
		return `see "journalctl -u troupe" for the cause`
	}
	return `the last lines of "journalctl -u troupe":` + "\n" + strings.TrimSpace(string(out))
}

// stopService stops the systemd service if it uses the directories d, because systemd would restart an
// agent that is only signalled. It reports whether the service was running.
func stopService(ctx context.Context, d agentdirs.Dirs) (ran bool, err error) {
	if dirs, err := serviceDirs(serviceConfig); err != nil || dirs != d {
		return false, nil // the service is another agent
	}
	state, hasSystemd, err := systemctl(ctx, "show", "--value", "--property=ActiveState", serviceName)
	if !hasSystemd || err != nil || state == "inactive" || state == "failed" {
		return false, err
	}
	_, _, err = systemctl(ctx, "stop", serviceName)
	return err == nil, err
}
