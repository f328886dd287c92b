//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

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
func (u *upCommand) startService(ctx context.Context, verb, join string) (err error) {
	started := time.Now()
	if err := u.dirs.SetRemoved(""); err != nil { // clear the record of an earlier removal
		return err
	}
	if join != "" {
		defer func() { err = errors.Join(err, os.Remove(serviceJoin)) }()
		if err := os.WriteFile(serviceJoin, []byte(agentdirs.JoinToken+"="+join+"\n"), 0o600); err != nil {
			return err
		}
	}
	log := serviceLog(ctx, started)
	u.progress.follow(log.describeStart)
	if _, _, err := systemctl(ctx, verb, serviceName); err != nil {
		return explainServiceFailure(ctx, log, err)
	}
	node, err := u.waitReady(ctx)
	if err != nil {
		return log.explain(fmt.Errorf("the troupe service has started, but %w", err))
	}
	fmt.Fprintf(u.Out, "service troupe started; %s\n", node.stringWithElapsed(started))
	return nil
}

// explainServiceFailure returns the error for a failed start. systemctl's own text is shown only if the agent has
// given no cause, as when systemd could not run it.
func explainServiceFailure(ctx context.Context, log agentLog, systemctlErr error) error {
	if ctx.Err() != nil {
		return log.explain(fmt.Errorf("the troupe service is still starting: %w", context.Cause(ctx)))
	}
	// journald may not have stored the agent's last lines yet. After a failure, the log is only shorter.
	_ = exec.CommandContext(ctx, "journalctl", "--sync").Run()
	if cause, _ := cutExitMessage(log.tail()); cause != "" {
		return log.explain(errors.New("the troupe service did not start"))
	}
	return log.explain(fmt.Errorf("the troupe service did not start: %w", systemctlErr))
}

// serviceLog returns what the service's agent has logged since a time, without systemd's messages.
func serviceLog(ctx context.Context, since time.Time) agentLog {
	return agentLog{name: `"journalctl -u troupe"`, tail: func() []string {
		out, _ := exec.CommandContext(context.WithoutCancel(ctx), "journalctl", "--unit", serviceName, "--identifier=trouped", "--output=cat", "--no-pager", "--quiet",
			fmt.Sprint("--lines=", logTail), fmt.Sprintf("--since=@%d.%06d", since.Unix(), since.Nanosecond()/1000)).Output() // empty with an error
		return lastLines(out)
	}}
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
