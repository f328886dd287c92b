package cni

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/containernetworking/cni/pkg/invoke"
	"github.com/containernetworking/cni/pkg/types"
	"github.com/containernetworking/cni/pkg/version"
)

const (
	maxOutput  = 1 << 20 // bytes of a plugin's result
	maxMessage = 600     // bytes of its output in an error

	// watchdogScript kills its process group when its standard input closes. The delay lets a healthy
	// plugin finish: host-local, for one, leaks an address if it is killed while it writes the reservation.
	watchdogScript = "read -r _; sleep 1; kill -s KILL 0"
	waitDelay      = 3 * time.Second // longer than the watchdog's delay
)

// executor implements [invoke.Exec] with a timeout and bounded output. Each plugin runs in the process
// group of a watchdog, which kills the plugin and its children if the agent exits.
type executor struct {
	version.PluginDecoder
	timeout time.Duration
	lock    *os.File // the flock on the sandbox's directory; the watchdog inherits it
}

// FindInPath implements [invoke.Exec].
func (e *executor) FindInPath(plugin string, dirs []string) (string, error) {
	return invoke.FindInPath(plugin, dirs)
}

// ExecPlugin implements [invoke.Exec].
func (e *executor) ExecPlugin(ctx context.Context, path string, config []byte, env []string) ([]byte, error) {
	ctx, stop := context.WithTimeoutCause(ctx, e.timeout, fmt.Errorf("no response within %s (--cni-timeout), so it was killed", e.timeout))
	defer stop()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	watchdog := exec.Command("/bin/sh", "-c", watchdogScript, "troupe-cni-watchdog")
	// If the agent exits, the watchdog holds the lock until it has killed the plugin. The next agent therefore cannot
	// run a plugin for this sandbox while the old one is still at work.
	watchdog.ExtraFiles = []*os.File{e.lock}
	watchdog.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	trigger, err := watchdog.StdinPipe()
	if err == nil {
		err = watchdog.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("start the plugin's watchdog: %w", err)
	}
	group := watchdog.Process.Pid

	stdout := &output{limit: maxOutput, overflow: func() { cancel(errors.New("it printed more than 1 MiB, so it was killed")) }}
	stderr := &output{limit: maxMessage, overflow: func() {}}
	plugin := exec.CommandContext(ctx, path)
	plugin.Env = env
	plugin.Stdin = bytes.NewReader(config)
	plugin.Stdout = stdout
	plugin.Stderr = stderr
	plugin.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: group}
	plugin.Cancel = trigger.Close // makes the watchdog kill the process group
	plugin.WaitDelay = waitDelay
	err = plugin.Run()

	interrupted := context.Cause(ctx)
	if interrupted != nil {
		_ = syscall.Kill(-group, syscall.SIGKILL)
	}
	_ = watchdog.Process.Kill() // daemons that a plugin has started keep running
	_ = watchdog.Wait()
	switch {
	case interrupted != nil:
		return nil, interrupted
	case errors.Is(err, fs.ErrNotExist): // libcni has just found the file
		return nil, cmp.Or(checkExecutable(path), fmt.Errorf("%w: install the interpreter or dynamic loader that the plugin needs", err))
	case err != nil && !errors.Is(err, exec.ErrWaitDelay): // ErrWaitDelay: a daemon that the plugin started holds the output open
		return nil, pluginError(err, stdout.data, stderr.data)
	case slices.Contains(env, "CNI_COMMAND=ADD") && !isResult(stdout.data):
		return nil, fmt.Errorf("its output is not a CNI result: %q", excerpt(string(stdout.data)))
	}
	return stdout.data, nil
}

// isResult reports whether a text is a JSON object without null entries in its lists. libcni would cache
// those entries, and dereference them in every later call.
func isResult(text []byte) bool {
	var result struct{ Interfaces, IPs, Routes []*struct{} }
	return json.Unmarshal(text, &result) == nil && !slices.Contains(slices.Concat(result.Interfaces, result.IPs, result.Routes), nil)
}

// pluginError returns the error that a plugin printed, or else its output.
func pluginError(exit error, stdout, stderr []byte) error {
	var reported types.Error
	if json.Unmarshal(stdout, &reported) == nil && reported.Msg != "" {
		return errors.New(excerpt(reported.Error()))
	}
	if text := excerpt(string(stderr) + " " + string(stdout)); text != "" {
		return fmt.Errorf("%w: %s", exit, text)
	}
	return exit
}

// excerpt returns the start of a text as one line of printable characters.
func excerpt(text string) string {
	if len(text) > maxMessage {
		text = text[:maxMessage] + "..."
	}
	isSpaceOrControl := func(r rune) bool { return r <= ' ' || r == 0x7f }
	words := strings.FieldsFunc(strings.ToValidUTF8(text, "?"), isSpaceOrControl)
	return strings.Join(words, " ")
}

// output keeps the last bytes of a stream.
type output struct {
	data     []byte
	limit    int
	overflow func() // called when bytes are dropped
}

// Write implements [io.Writer].
func (o *output) Write(p []byte) (int, error) {
	o.data = append(o.data, p...)
	if len(o.data) > o.limit {
		o.data = o.data[len(o.data)-o.limit:]
		o.overflow()
	}
	return len(p), nil
}
