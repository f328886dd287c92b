package shim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/internal/shimprobe"
)

// killWait limits the wait for a killed probe, which may be throttled or in uninterruptible I/O.
const killWait = 2 * time.Second

// serveProbe runs one exec probe for the agent. It enforces the timeouts itself, because the agent may die meanwhile.
func serveProbe(in io.Reader) error {
	unix.CloseOnExec(shimprobe.StderrFD)
	var request shimprobe.Request
	if err := json.NewDecoder(in).Decode(&request); err != nil {
		return fmt.Errorf("read the agent's request for a probe: %w", err)
	}
	signal.Notify(make(chan os.Signal, 1), unix.SIGPIPE) // survive it: the agent reads the output
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM)
	defer stop()
	children, err := startReaper()
	if err != nil {
		return err
	}
	files := &stdio{fifos: [3]*os.File{nil, os.Stdout, os.NewFile(shimprobe.StderrFD, "stderr")}}
	result := runProbe(ctx, children, request, files)
	files.close()
	if ctx.Err() != nil {
		result = shimprobe.Result{Outcome: shimprobe.Canceled}
	}
	if result.Outcome != shimprobe.Exited {
		// A container cannot exit until its processes are reaped. That can take long, so the result goes first.
		defer children.killAndReapAll()
	}
	return json.NewEncoder(os.Stderr).Encode(result)
}

func runProbe(ctx context.Context, children *children, request shimprobe.Request, files *stdio) shimprobe.Result {
	startCtx, cancelStart := context.WithTimeout(ctx, request.StartTimeout)
	defer cancelStart()
	command, err := startProbe(startCtx, children, request, files)
	if err != nil && (startCtx.Err() != nil || errors.Is(err, errRuncHung)) {
		return shimprobe.Result{Outcome: shimprobe.StartTimedOut}
	}
	if err != nil {
		return shimprobe.Result{Outcome: shimprobe.StartFailed, Error: "OCI runtime exec failed: " + err.Error()}
	}
	files.copy(nil)
	result := awaitProbe(ctx, children, command, request.Timeout)
	files.finish()
	files.copying.Wait()
	return result
}

func startProbe(ctx context.Context, children *children, request shimprobe.Request, files *stdio) (*child, error) {
	b := bundle(request.Bundle)
	var spec struct {
		config
		Process map[string]json.RawMessage // untyped, so that no part of the confinement can be left out
	}
	err := errors.Join(b.readSpec(&spec), files.openPipe(unix.Stdout), files.openPipe(unix.Stderr))
	if err != nil {
		return nil, err
	}
	delete(spec.Process, "terminal")
	if spec.Process["args"], err = json.Marshal(request.Command); err != nil {
		return nil, err
	}
	process, err := json.Marshal(spec.Process)
	if err != nil {
		return nil, err
	}
	runner := runc{children: children, namespace: request.Namespace, bundle: b, id: request.ContainerID, view: spec.viewSpec(b)}
	return runner.start(ctx, process, files)
}

// awaitProbe waits for a command's exit. After the timeout, it kills the command with its children.
func awaitProbe(ctx context.Context, children *children, command *child, timeout time.Duration) shimprobe.Result {
	select {
	case end := <-command.ended:
		return shimprobe.Result{Outcome: shimprobe.Exited, ExitCode: int(end.code)}
	case <-time.After(timeout):
	case <-ctx.Done():
	}
	_ = children.killGroup(command) // unless it has just exited
	select {
	case end := <-command.ended:
		if end.code != signalExitCode(unix.SIGKILL) { // the delay was this process's own
			return shimprobe.Result{Outcome: shimprobe.Exited, ExitCode: int(end.code)}
		}
	case <-time.After(killWait):
	}
	return shimprobe.Result{Outcome: shimprobe.TimedOut}
}
