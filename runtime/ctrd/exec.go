package ctrd

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/v2/pkg/cio"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Exec implements [container.Runtime].
func (r *Runtime) Exec(ctx context.Context, id string, e container.ExecSpec) (code int, err error) {
	isProbe := e.Timeout > 0 && len(e.Command) > 0 && e.Stdin == nil && !e.TTY
	if cached := r.cache.get(id); isProbe && cached != nil {
		code, err = r.probe(r.withNamespace(ctx), id, cached, e)
	} else {
		code, err = r.exec(r.withNamespace(ctx), id, e, make(chan struct{}))
	}
	// The caller's deadline limits the command only if that has no timeout of its own.
	commandTimedOut := errors.Is(err, errExecTimedOut) || e.Timeout == 0 && deadlineReached(ctx)
	if errors.Is(err, context.DeadlineExceeded) && !commandTimedOut && !errors.Is(err, container.ErrGone) {
		err = fmt.Errorf("%w: %w", err, container.ErrGone)
	}
	if err != nil {
		return 0, r.taskError(ctx, "exec in", id, err)
	}
	return code, nil
}

// errExecTimedOut means that a process was still running after its [container.ExecSpec.Timeout].
var errExecTimedOut = fmt.Errorf("the process was killed after its timeout: %w", context.DeadlineExceeded)

// exec runs a command with the user, environment and capabilities of the container's main process. It waits for
// the exit and the remaining output, and returns the exit code. It closes processStarted once the command runs.
func (r *Runtime) exec(ctx context.Context, id string, e container.ExecSpec, processStarted chan struct{}) (int, error) {
	// Probes and hooks are repeated, so nothing starts until the processes that a stall left behind are gone.
	if err := r.discardAbandonedExecs(ctx, id); err != nil {
		return 0, err
	}
	process, err := r.processOf(ctx, id)
	if err != nil {
		return 0, err
	}
	if len(e.Command) == 0 {
		return 0, fmt.Errorf("no command: %w", container.ErrInvalid)
	}
	process.Args, process.Terminal = e.Command, e.TTY
	if e.TTY {
		process.Env = append(process.Env, "TERM=xterm")
	}
	spec, err := typeurl.MarshalAnyToProto(process)
	if err != nil {
		return 0, err
	}

	execID := "exec-" + rand.Text()
	if e.Timeout > 0 {
		execID += "-probe" // see probeSuffix in package shim
	}
	// For calls that must happen even after ctx is canceled.
	detachedCtx := context.WithoutCancel(ctx)
	ended := make(chan struct{})
	defer close(ended)
	stdin := e.Stdin
	if stdin != nil {
		stdin = &execStdin{Reader: e.Stdin, processStarted: processStarted, ended: ended, closeIO: func() {
			_, _ = r.tasks.CloseIO(detachedCtx, &tasks.CloseIORequest{ContainerID: id, ExecID: execID, Stdin: true})
		}}
	}
	stdout, stderr := e.Stdout, e.Stderr
	if e.Stdin != nil || e.Stdout != nil || e.Stderr != nil { // the shim takes all or none
		stdout = cmp.Or(stdout, io.Discard)
		stderr = cmp.Or(stderr, io.Discard)
	}
	var out execOutput
	stdout, stderr = out.track(stdout), out.track(stderr)
	opts := []cio.Opt{cio.WithFIFODir(r.ioDir(id)), cio.WithStreams(stdin, stdout, stderr)}
	if e.TTY {
		opts = append(opts, cio.WithTerminal)
	}
	stdio, err := cio.NewCreator(opts...)(execID)
	if err != nil {
		return 0, err
	}
	defer stdio.Close()
	fifos := stdio.Config()
	discard := func() execFate {
		stdio.Cancel()
		return r.discardExec(detachedCtx, id, execID)
	}
	fail := func(err error) (int, error) {
		err = cmp.Or(ctx.Err(), err)
		discard()
		return 0, commandError(translateError(err))
	}
	startCtx, cancelStart := withGracePeriod(ctx)
	defer cancelStart()
	if _, err := r.tasks.Exec(startCtx, &tasks.ExecProcessRequest{
		ContainerID: id, ExecID: execID, Spec: spec,
		Stdin: fifos.Stdin, Stdout: fifos.Stdout, Stderr: fifos.Stderr, Terminal: e.TTY,
	}); err != nil {
		return fail(err)
	}
	if _, err := r.tasks.Start(startCtx, &tasks.StartRequest{ContainerID: id, ExecID: execID}); err != nil {
		return fail(err)
	}
	close(processStarted)
	if e.Resize != nil {
		go r.resizeExec(detachedCtx, id, execID, e.Resize, ended)
	}
	code, err := r.waitExec(ctx, id, execID, e.Timeout)
	if errors.Is(err, errExecTimedOut) {
		// A stalled runtime reports no exit either. Only the kill proves that the process was still running.
		if discard() != execKilled {
			return 0, errNoResponse
		}
		return 0, err
	}
	if err != nil {
		return fail(err)
	}
	copied := make(chan struct{})
	go func() {
		stdio.Wait()
		close(copied)
	}()
	out.awaitReader(ctx, copied)
	// Deleting the process closes its end of the FIFOs. The timeout covers a shim that hangs.
	bounded, cancel := context.WithTimeout(ctx, maxShimDrain+cleanupTimeout)
	defer cancel()
	if err := r.deleteExec(bounded, id, execID); err != nil && !errors.Is(translateError(err), container.ErrNotFound) {
		return fail(fmt.Errorf("the process exited with code %d but could not be deleted: %w", code, fromGRPC(err)))
	}
	<-copied
	return int(code), nil
}

// waitExec returns the exit code of an exec process, or errExecTimedOut. A timeout of 0 sets no limit.
func (r *Runtime) waitExec(ctx context.Context, id, execID string, timeout time.Duration) (uint32, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if timeout > 0 {
		// A deadline would reach the shim, whose error could arrive before ctx has a cause.
		timer := time.AfterFunc(timeout, func() { cancel(errExecTimedOut) })
		defer timer.Stop()
	}
	for {
		exit, err := r.tasks.Wait(ctx, &tasks.WaitRequest{ContainerID: id, ExecID: execID})
		if err == nil {
			return exit.ExitStatus, nil
		}
		// The process belongs to the shim, so it outlasts a restart of containerd.
		if !errors.Is(translateError(err), container.ErrGone) || !sleep(ctx, reconnectMax) {
			return 0, cmp.Or(context.Cause(ctx), err)
		}
	}
}

// processOf returns the process in a container's OCI spec.
func (r *Runtime) processOf(ctx context.Context, id string) (*specs.Process, error) {
	c, err := r.containers.Get(ctx, id)
	if err != nil {
		return nil, translateError(err)
	}
	var spec specs.Spec
	if err := json.Unmarshal(c.Spec.GetValue(), &spec); err != nil {
		return nil, fmt.Errorf("read the container's OCI spec: %w", err)
	}
	return spec.Process, nil
}

// maxShimDrain is how long the shim of containerd 2.x waits for output that a background process holds open.
const maxShimDrain = 10 * time.Second

// cleanupTimeout limits the cleanup after a failure or cancellation.
const cleanupTimeout = 10 * time.Second

// withGracePeriod returns a context that is canceled cleanupTimeout after ctx. A start must not be interrupted,
// because killing runc midway leaks a process.
func withGracePeriod(ctx context.Context) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(cleanupTimeout, cancel) })
	return longer, func() { stop(); cancel() }
}

// execStdin calls closeIO when its reader is exhausted. The shim keeps stdin open until CloseIO, which must wait
// until the process runs.
type execStdin struct {
	io.Reader
	processStarted, ended <-chan struct{}
	closeIO               func()
}

func (i *execStdin) Read(p []byte) (int, error) {
	n, err := i.Reader.Read(p)
	if err != nil {
		select {
		case <-i.processStarted:
			i.closeIO()
		case <-i.ended:
		}
	}
	return n, err
}

// resizeExec passes on the sizes of a terminal until the process has ended.
func (r *Runtime) resizeExec(ctx context.Context, id, execID string, sizes <-chan container.Size, ended <-chan struct{}) {
	for {
		select {
		case size, ok := <-sizes:
			if !ok {
				return
			}
			_, err := r.tasks.ResizePty(ctx, &tasks.ResizePtyRequest{
				ContainerID: id, ExecID: execID, Width: uint32(size.Width), Height: uint32(size.Height),
			})
			if err != nil {
				r.config.Log.Debug("cannot resize the terminal", "container", id, "error", err)
			}
		case <-ended:
			return
		}
	}
}
