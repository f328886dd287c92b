package ctrd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/internal/runcstate"
	"github.com/troupe-sh/troupe/runtime/internal/shimprobe"
)

// errStartThrottled is a timeout that counts against the container, because runc starts a process within its limits.
var errStartThrottled = fmt.Errorf("%w: %w", shimprobe.ErrStartThrottled, errExecTimedOut)

// probe runs a command that has a timeout, but no input or terminal. The deadline of ctx limits its start.
func (r *Runtime) probe(ctx context.Context, id string, cached *cachedContainer, e container.ExecSpec) (int, error) {
	throttling := watchThrottling(cached.cgroup)
	defer throttling.stop()
	if !cached.usesRunc || r.config.ShimPath == "" {
		return r.probeThroughContainerd(ctx, id, e, throttling)
	}
	result, err := r.probeUnlessStuck(ctx, id, cached, e)
	if result.Outcome == shimprobe.StartFailed {
		if err = commandError(errors.New(result.Error)); errors.Is(err, container.ErrInvalid) {
			return 0, err
		}
	}
	if err != nil && ctx.Err() == nil {
		// During an upgrade, the shim's program can be that of a release without this action. The host's containerd can
		// also have higher resource limits than the agent.
		r.config.Log.Debug("running an exec probe through containerd", "container", id, "cause", err)
		return r.probeThroughContainerd(ctx, id, e, throttling)
	}
	switch result.Outcome {
	case shimprobe.Exited:
		return result.ExitCode, nil
	case shimprobe.TimedOut:
		return 0, errExecTimedOut
	case shimprobe.StartTimedOut:
		if throttling.sustained() {
			return 0, errStartThrottled
		}
	}
	return 0, cmp.Or(ctx.Err(), errNoResponse)
}

// probeThroughContainerd blames a late start on throttling only if containerd and the shim respond at the deadline.
func (r *Runtime) probeThroughContainerd(ctx context.Context, id string, e container.ExecSpec, throttling *throttlingWatch) (int, error) {
	throttled := make(chan bool, 1)
	started := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-started:
			throttled <- false
		default:
			throttled <- throttling.sustained() && r.taskResponds(ctx, id)
		}
	})
	defer stop()
	code, err := r.exec(ctx, id, e, started)
	if errors.Is(err, context.DeadlineExceeded) && deadlineReached(ctx) && <-throttled {
		return 0, errStartThrottled
	}
	return code, err
}

func (r *Runtime) taskResponds(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	p, err := r.task(ctx, id)
	return err == nil && running(p)
}

// killedProbe is a probe that has timed out. Its processes can outlast SIGKILL, as on a frozen volume.
type killedProbe struct {
	result shimprobe.Result
	reaped <-chan struct{}
}

// probeUnlessStuck repeats a command's timeout while the processes of that attempt remain, so that they do not pile up.
func (r *Runtime) probeUnlessStuck(ctx context.Context, id string, cached *cachedContainer, e container.ExecSpec) (shimprobe.Result, error) {
	command := strings.Join(e.Command, "\x00")
	if value, ok := cached.killedProbes.Load(command); ok {
		previous := value.(killedProbe)
		timeout := e.Timeout
		if previous.result.Outcome == shimprobe.StartTimedOut {
			timeout = callTimeout // or until the deadline, like a start
		}
		select {
		case <-previous.reaped:
		case <-time.After(timeout):
			return previous.result, nil
		case <-ctx.Done():
			if !deadlineReached(ctx) {
				return shimprobe.Result{}, ctx.Err()
			}
			return previous.result, nil
		}
	}
	reaped := make(chan struct{})
	result, err := r.probeDirectly(ctx, id, e, reaped)
	if result.Outcome == shimprobe.TimedOut || result.Outcome == shimprobe.StartTimedOut {
		cached.killedProbes.Store(command, killedProbe{result, reaped})
	}
	return result, err
}

// probeDirectly runs a probe in a new process of the shim's program. It needs neither containerd nor the pod's shim.
// It closes reaped when that process has exited.
func (r *Runtime) probeDirectly(ctx context.Context, id string, e container.ExecSpec, reaped chan<- struct{}) (result shimprobe.Result, err error) {
	main := runcstate.Read(r.config.Namespace, id)
	if main.Phase != runcstate.Running {
		return result, errors.New("runc has no record of its running process")
	}
	// The shim's PATH leads to the runc that started the container. With the host's containerd, the agent's may not.
	environment, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", main.ParentPID))
	if err != nil {
		return result, err
	}
	startTimeout := callTimeout
	if deadline, ok := ctx.Deadline(); ok {
		startTimeout = time.Until(deadline)
	}
	request, err := json.Marshal(shimprobe.Request{
		Namespace: r.config.Namespace, ContainerID: id, Bundle: main.Bundle, Command: e.Command, StartTimeout: startTimeout, Timeout: e.Timeout,
	})
	if err != nil {
		return result, err
	}
	program := exec.Command(r.config.ShimPath, shimprobe.Action)
	program.Env = strings.Split(string(environment), "\x00")
	program.Stdin = bytes.NewReader(request)
	program.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // out of reach of the agent's terminal
	return runProbeProgram(ctx, program, e, startTimeout+e.Timeout+cleanupTimeout, reaped)
}

// runProbeProgram waits for the program's output and result, but not for its exit, because it stays to reap what it
// has killed. The program enforces the probe's timeouts, so hangTimeout only covers a hang of its own.
func runProbeProgram(ctx context.Context, program *exec.Cmd, e container.ExecSpec, hangTimeout time.Duration, reaped chan<- struct{}) (result shimprobe.Result, err error) {
	stderr, stderrWriter, err := os.Pipe()
	if err != nil {
		return result, err
	}
	defer stderr.Close()
	program.ExtraFiles = []*os.File{stderrWriter}
	stdout, stdoutErr := program.StdoutPipe()
	response, responseErr := program.StderrPipe()
	if err = errors.Join(stdoutErr, responseErr); err == nil {
		err = program.Start()
	}
	stderrWriter.Close()
	if err != nil {
		return result, err
	}
	// The signals fail only if the program has exited.
	hang := time.AfterFunc(hangTimeout, func() { _ = program.Process.Kill() })
	defer hang.Stop()
	stop := context.AfterFunc(ctx, func() {
		if !deadlineReached(ctx) {
			_ = program.Process.Signal(syscall.SIGTERM)
		}
	})
	defer stop()
	var copying sync.WaitGroup
	for from, to := range map[io.Reader]io.Writer{stdout: e.Stdout, stderr: e.Stderr} {
		copying.Go(func() { _, _ = io.Copy(cmp.Or(to, io.Discard), from) }) // the result counts even without the output
	}
	err = json.NewDecoder(response).Decode(&result)
	copying.Wait()
	go func() {
		_ = program.Wait() // its exit code adds nothing to the result
		close(reaped)
	}()
	if err != nil {
		return result, fmt.Errorf("%s gave no result: %w", program.Path, err)
	}
	return result, nil
}
