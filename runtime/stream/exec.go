package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"
	"k8s.io/streaming/pkg/httpstream/wsstream"
	utilexec "k8s.io/utils/exec"

	"github.com/troupe-sh/troupe/internal/linger"
	"github.com/troupe-sh/troupe/runtime/container"
)

// The timeouts match kubelet's.
const (
	idleTimeout     = 4 * time.Hour
	creationTimeout = remotecommand.DefaultStreamCreationTimeout
)

// maxDisconnectedExecs limits a namespace's processes that have outlived their clients. The API server no longer
// counts them, but this node still reads their output.
const maxDisconnectedExecs = 1000

// streamHandler handles a client's streams. It reports an exit code as a [utilexec.ExitError]. Even a requested
// stream can be nil, because a SPDY client can create another in its place.
type streamHandler func(ctx context.Context, in io.Reader, out, errs io.WriteCloser, resize <-chan remotecommand.TerminalSize) error

// ServeExec runs a process in a container. As in Kubernetes, a client that disconnects closes the
// process's standard input and does not kill it.
func (s *Streams) ServeExec(w http.ResponseWriter, r *http.Request, p *corev1.Pod, o *corev1.PodExecOptions) {
	name, err := containerName(p, o.Container)
	if err != nil {
		writeError(w, err)
		return
	}
	id, err := runningContainerID(p, name)
	if err != nil {
		writeError(w, err)
		return
	}
	if len(o.Command) == 0 {
		writeError(w, apierrors.NewBadRequest("exec requires a command"))
		return
	}
	if n := s.disconnectedExecs.Held(p.Namespace); n >= maxDisconnectedExecs {
		writeError(w, apierrors.NewTooManyRequests(fmt.Sprintf(
			"namespace %q has %d exec processes on this node whose clients have disconnected: wait for them to exit, or restart their pods", p.Namespace, n), 0))
		return
	}
	s.serve(w, r, p.Namespace, &remotecommand.Options{Stdin: o.Stdin, Stdout: o.Stdout, Stderr: o.Stderr && !o.TTY, TTY: o.TTY},
		func(ctx context.Context, in io.Reader, out, errs io.WriteCloser, resize <-chan remotecommand.TerminalSize) error {
			// A stream that the client did not request may be non-nil but unconnected.
			spec := container.ExecSpec{Command: o.Command, TTY: o.TTY, Stdout: io.Discard, Stderr: io.Discard}
			if o.Stdin {
				spec.Stdin = in
			}
			if o.Stdout {
				spec.Stdout = out
			}
			if o.Stderr && !o.TTY {
				spec.Stderr = errs
			}
			if o.TTY {
				spec.Resize = sizes(ctx, resize)
			}
			return s.exec(ctx, p.Namespace, id, spec)
		})
}

// exec runs a process and waits for it until ctx ends. The process outlives ctx.
func (s *Streams) exec(ctx context.Context, namespace, id string, spec container.ExecSpec) error {
	result := make(chan error, 1)
	go func() {
		code, err := s.config.Runtime.Exec(context.WithoutCancel(ctx), id, spec)
		if err == nil && code != 0 {
			err = utilexec.CodeExitError{Err: fmt.Errorf("command terminated with exit code %d", code), Code: code}
		}
		result <- err
	}()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		s.disconnectedExecs.Charge(namespace, 1)
		go func() {
			<-result
			s.disconnectedExecs.Release(namespace, 1)
		}()
		return ctx.Err()
	}
}

// sizes converts terminal resize events for the runtime.
func sizes(ctx context.Context, in <-chan remotecommand.TerminalSize) <-chan container.Size {
	out := make(chan container.Size)
	go func() {
		defer close(out)
		for size := range in {
			select {
			case out <- container.Size{Width: size.Width, Height: size.Height}:
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
}

// serve opens the client's streams and connects do to them.
func (s *Streams) serve(w http.ResponseWriter, r *http.Request, namespace string, o *remotecommand.Options, do streamHandler) {
	if !o.Stdin && !o.Stdout && !o.Stderr {
		writeError(w, apierrors.NewBadRequest("you must specify at least 1 of stdin, stdout, stderr"))
		return
	}
	// linger delays the close of the connection, so that the client gets the end of the output.
	session, err := s.openSession(linger.ResponseWriter(w), r, namespace)
	if err != nil {
		writeError(w, err)
		return
	}
	defer session.end()
	session.command = true
	w, r, do = session, r.WithContext(session.ctx), do.countedIn(session)
	switch {
	case !session.webSocket:
		serveSPDY(w, r, o, do)
	case wsstream.IsWebSocketRequestWithStreamCloseProtocol(r):
		serveWebSocket(w, r, o, do)
	default:
		// The pod's name and UID, the container and the command are left empty, because do already knows them.
		remotecommand.ServeExec(w, r, do, "", "", "", nil, o, idleTimeout, creationTimeout, remotecommand.SupportedStreamingProtocols)
	}
}

// countedIn returns a handler that frees the input that do reads, and fails if s refuses input.
func (do streamHandler) countedIn(s *session) streamHandler {
	return func(ctx context.Context, in io.Reader, out, errs io.WriteCloser, resize <-chan remotecommand.TerminalSize) error {
		if in != nil && !s.webSocket {
			in = s.streams.input(in)
		}
		err := do(ctx, in, out, errs, resize)
		if cause := context.Cause(s.ctx); isRefusal(cause) {
			return cause
		}
		return err
	}
}

// ExecInContainer implements [remotecommand.Executor].
func (do streamHandler) ExecInContainer(ctx context.Context, _, _, _ string, _ []string, in io.Reader, out, errs io.WriteCloser, _ bool, resize <-chan remotecommand.TerminalSize, _ time.Duration) error {
	err := do(ctx, in, out, errs, resize)
	// remotecommand looks at the error itself, not at what it wraps.
	if exit, ok := errors.AsType[utilexec.CodeExitError](err); ok {
		return exit
	}
	return err
}
