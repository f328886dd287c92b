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
var errStartThrottled = fmt.Errorf("its CPU limit kept the process from starting: %w", errExecTimedOut)

// probe runs a command that has a timeout, but no input or terminal. The deadline of ctx limits its start.
func (r *Runtime) probe(ctx context.Context, id string, cached *cachedContainer, e container.ExecSpec) (int, error) {
	throttling := watchThrottling(cached.cgroup)
	defer throttling.stop()
	if !cached.usesTroupeShim {
		return r.probeThroughContainerd(ctx, id, e, throttling)
	}
	result, err := r.probeDirectly(ctx, id, e)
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

// probeThroughContainerd blames a missed deadline on throttling only if containerd and the shim respond at that time.
func (r *Runtime) probeThroughContainerd(ctx context.Context, id string, e container.ExecSpec, throttling *throttlingWatch) (int, error) {
	throttled := make(chan bool, 1)
	stop := context.AfterFunc(ctx, func() { throttled <- throttling.sustained() && r.taskResponds(ctx, id) })
	defer stop()
	code, err := r.exec(ctx, id, e)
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

// probeDirectly runs a probe in a new process of the shim's program. It needs neither containerd nor the pod's shim.
func (r *Runtime) probeDirectly(ctx context.Context, id string, e container.ExecSpec) (result shimprobe.Result, err error) {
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
	return runProbeProgram(ctx, program, e, startTimeout+e.Timeout+cleanupTimeout)
}

// runProbeProgram waits for the program's output and result, but not for its exit, because it stays to reap what it
// has killed. The program enforces the probe's timeouts, so hangTimeout only covers a hang of its own.
func runProbeProgram(ctx context.Context, program *exec.Cmd, e container.ExecSpec, hangTimeout time.Duration) (result shimprobe.Result, err error) {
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
	go func() { _ = program.Wait() }() // only reaps it
	if err != nil {
		return result, fmt.Errorf("%s gave no result: %w", program.Path, err)
	}
	return result, nil
}
