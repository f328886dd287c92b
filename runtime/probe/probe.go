// Package probe runs container probes and lifecycle hooks with the kubelet's own probe
// code. HTTP, TCP and gRPC probes connect from the node to the pod's IP. Exec probes
// run a command in the container.
package probe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	criclient "k8s.io/cri-client/pkg"
	kubeprobe "k8s.io/kubernetes/pkg/probe"
	execprobe "k8s.io/kubernetes/pkg/probe/exec"
	grpcprobe "k8s.io/kubernetes/pkg/probe/grpc"
	tcpprobe "k8s.io/kubernetes/pkg/probe/tcp"
	"k8s.io/utils/exec"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/internal/shorten"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/internal/shimprobe"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// tries is the number of attempts for a probe that returns an error instead of a result.
const tries = 3

// runtimeAllowance is the time that the runtime gets to start an exec probe, in addition to the probe's timeout.
const runtimeAllowance = 10 * time.Second

// Prober runs probes and hooks. Create it with [New].
type Prober struct {
	runtime container.Runtime
	http    *http.Transport
	tcp     tcpprobe.Prober
	grpc    grpcprobe.Prober
	exec    execprobe.Prober
	output  *outputCheck // optional
}

// New returns a Prober that runs commands through r.
func New(r container.Runtime) *Prober {
	return &Prober{runtime: r, http: newTransport(), tcp: tcpprobe.New(), grpc: grpcprobe.New(), exec: execprobe.New()}
}

// Probe runs a probe. If the probe cannot be executed, it makes up to three attempts, each with the probe's
// timeout. It does not retry a stalled runtime, for which the error is [container.ErrGone].
// The kind of probe is recognized by comparing spec with the pointers in t.Container.
func (p *Prober) Probe(ctx context.Context, t pod.Target, spec *corev1.Probe) pod.Answer {
	var a pod.Answer
	for range tries {
		var body strings.Builder
		result, output, err := p.attempt(ctx, t, spec, &body)
		output = strings.Clone(shorten.Bytes(output, messageMax))
		a = pod.Answer{Outcome: pod.Outcome(result), Output: output, Body: body.String(), Err: err}
		stalled := errors.Is(err, context.DeadlineExceeded)
		if err == nil || stalled || ctx.Err() != nil {
			break
		}
	}
	if err := p.checkOutput(ctx, t, spec, a); err != nil {
		return pod.Answer{Outcome: pod.Outcome(kubeprobe.Unknown), Err: err}
	}
	return a
}

func (p *Prober) attempt(ctx context.Context, t pod.Target, spec *corev1.Probe, body io.Writer) (kubeprobe.Result, string, error) {
	timeout := time.Duration(spec.TimeoutSeconds) * time.Second
	switch {
	case spec.Exec != nil:
		words, err := expand(spec.Exec.Command, t.Container.Env)
		if err != nil {
			return kubeprobe.Unknown, "", err
		}
		return p.exec.Probe(&command{run: func() ([]byte, error) {
			return p.runExec(ctx, t, words, timeout)
		}})
	case spec.HTTPGet != nil:
		return p.httpGet(ctx, t, spec.HTTPGet, timeout, body)
	case spec.TCPSocket != nil:
		port, err := kubeprobe.ResolveContainerPort(spec.TCPSocket.Port, t.Container)
		if err != nil {
			return kubeprobe.Unknown, "", err
		}
		return p.tcp.Probe(cmp.Or(spec.TCPSocket.Host, t.Addr), port, timeout)
	case spec.GRPC != nil:
		return p.grpc.Probe(t.Addr, ptr.Deref(spec.GRPC.Service, ""), int(spec.GRPC.Port), timeout, grpcprobe.ProbeOptions{})
	}
	return kubeprobe.Unknown, "", fmt.Errorf("missing probe handler for %s:%s", pod.Format(t.Pod), t.Container.Name)
}

// expand replaces each $(NAME) with the literal value of NAME in env.
func expand(command []string, env []corev1.EnvVar) ([]string, error) {
	values := map[string]string{}
	for _, e := range env {
		values[e.Name] = e.Value
	}
	var x pod.Expander
	words := x.Words(command, values)
	return words, x.Err()
}

// runExec runs an exec probe's command in the container, and returns its output. As in Kubernetes, the timeout
// counts from the start of the process.
func (p *Prober) runExec(ctx context.Context, t pod.Target, words []string, timeout time.Duration) ([]byte, error) {
	limited, cancel := context.WithTimeout(ctx, timeout+runtimeAllowance)
	defer cancel()
	var out output
	code, err := p.runtime.Exec(limited, t.ID, container.ExecSpec{Command: words, Stdout: &out, Stderr: &out, Timeout: timeout})
	text := []byte(out.String())
	switch {
	case errors.Is(err, container.ErrGone): // the command's outcome is unknown
		return text, err
	case errors.Is(err, shimprobe.ErrStartThrottled):
		return text, fmt.Errorf("%w: %w", criclient.ErrCommandTimedOut, shimprobe.ErrStartThrottled)
	case errors.Is(err, context.DeadlineExceeded):
		return text, fmt.Errorf("%w: %q timed out after %s", criclient.ErrCommandTimedOut, strings.Join(words, " "), timeout)
	case err != nil:
		return text, err
	case code != 0:
		return text, exec.CodeExitError{Err: fmt.Errorf("command terminated with exit code %d", code), Code: code}
	}
	return text, nil
}

// outputMax is how many bytes of output are kept.
const outputMax = 10 << 10

// messageMax limits a probe's result, which can also quote a response's headers or gRPC status.
const messageMax = 2 * outputMax

// output collects the start of a command's stdout and stderr. It needs a lock, because a command that timed out
// may still be writing.
type output struct {
	mu   sync.Mutex
	data []byte
}

// Write implements [io.Writer].
func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	room := outputMax - len(o.data)
	o.data = append(o.data, b[:min(len(b), room)]...)
	return len(b), nil
}

// String implements [fmt.Stringer].
func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return string(o.data)
}

// command implements the part of [exec.Cmd] that Kubernetes' exec prober uses.
type command struct {
	exec.Cmd
	run func() ([]byte, error)
	out io.Writer
}

func (c *command) SetStdout(w io.Writer) { c.out = w }

func (c *command) SetStderr(io.Writer) {} // the prober passes the same writer as for stdout

func (c *command) Start() error {
	b, err := c.run()
	_, writeErr := c.out.Write(b)
	return cmp.Or(err, writeErr)
}

func (c *command) Wait() error { return nil }
