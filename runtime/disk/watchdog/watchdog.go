// Package watchdog bounds the pause of pods from outside the agent. A separate process thaws
// their cgroups when the pause times out or the agent exits, so an agent that is killed,
// suspended or stalled leaves no pod frozen.
package watchdog

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/runtime/cgroup"
)

// Command is the first argument of a program that is to call [Run] with the remaining ones.
const Command = "watchdog"

// Watchdog is a running watchdog process.
type Watchdog struct {
	cmd *exec.Cmd
	out io.Reader
}

// Start returns when a process of program is ready to thaw groups after timeout.
func Start(program string, timeout time.Duration, groups []string) (*Watchdog, error) {
	cmd := exec.Command(program, append([]string{Command, timeout.String()}, groups...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // signals to the agent's process group miss it
	_, inErr := cmd.StdinPipe()                          // cmd holds the pipe open until Wait
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return nil, err
	}
	if _, err := out.Read(make([]byte, 1)); err != nil { // Run writes one byte when it is ready
		return nil, fmt.Errorf("%s %s: %w", program, Command, errors.Join(err, cmd.Wait()))
	}
	return &Watchdog{cmd, out}, nil
}

// Stop terminates the watchdog and reports whether it has thawed the groups.
func (w *Watchdog) Stop() (fired bool) {
	_ = w.cmd.Process.Kill() // it may have exited
	rest, _ := io.ReadAll(w.out)
	_ = w.cmd.Wait()     // reports the kill
	return len(rest) > 0 // Run writes a second byte before it thaws
}

// Run is the watchdog process; args are the timeout and the cgroups. It writes one byte when it
// is ready and one before it thaws, and returns when its standard input is closed.
func Run(args []string) error {
	if len(args) < 2 {
		return errors.New("expected a timeout and cgroups")
	}
	timeout, err := time.ParseDuration(args[0])
	if err != nil {
		return err
	}
	signal.Ignore(syscall.SIGPIPE, syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM) // it exits with the agent
	orphaned := make(chan struct{})
	go func() {
		defer close(orphaned)
		_, _ = io.Copy(io.Discard, os.Stdin) // an error is an end too
	}()
	notify := func() { _, _ = os.Stdout.WriteString(".") } // the agent may be gone
	thaw := func() (err error) {
		for _, group := range args[1:] {
			err = errors.Join(err, cgroup.Thaw(group))
		}
		return err
	}
	notify()
	select {
	case <-orphaned:
	case <-time.After(timeout):
	}
	notify()
	for { // an agent that stalled before freezing may still do so
		_ = thaw() // the last attempt reports errors
		select {
		case <-orphaned:
			return thaw()
		case <-time.After(time.Second):
		}
	}
}
