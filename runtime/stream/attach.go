package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/keeper"
	"github.com/troupe-sh/troupe/runtime/logs"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// ServeAttach attaches a client to a container's main process: its output from now on, and its stdin and
// terminal if it has them. If stdin stays open for other clients (stdinOnce: false), the session ends with
// this client's input.
//
// Output is read from the log, so a slow client blocks the container only when rotation would delete unread
// output, and only while it keeps reading. If output is lost anyway, the session fails.
func (s *Streams) ServeAttach(w http.ResponseWriter, r *http.Request, p *corev1.Pod, o *corev1.PodAttachOptions) {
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
	path, err := s.logPath(p, name, id)
	if err != nil {
		writeError(w, err)
		return
	}
	c := pod.PartOf(p, name).Container
	// A client may send input to a container without stdin. It is ignored.
	var stdin io.WriteCloser
	if o.Stdin && c.Stdin {
		if stdin, err = s.config.Runtime.Stdin(r.Context(), id); err != nil {
			writeError(w, apierrors.NewInternalError(fmt.Errorf("attach to container %q in pod %q: %w", name, p.Name, err)))
			return
		}
		defer stdin.Close()
	}
	s.serve(w, r, p.Namespace, &remotecommand.Options{Stdin: o.Stdin, Stdout: o.Stdout, Stderr: o.Stderr && !o.TTY, TTY: o.TTY},
		func(ctx context.Context, in io.Reader, out, errs io.WriteCloser, resize <-chan remotecommand.TerminalSize) error {
			ready, detached := make(chan struct{}), make(chan struct{})
			if stdin != nil && in != nil {
				go s.copyInput(ctx, ready, detached, id, c, in, stdin)
			}
			if c.TTY && o.TTY {
				go s.resize(ctx, id, resize)
			}
			outputs := map[string]io.Writer{}
			if o.Stdout && out != nil {
				outputs["stdout"] = out
			}
			if o.Stderr && !o.TTY && errs != nil {
				outputs["stderr"] = errs
			}
			return s.copyOutput(ctx, id, path, outputs, ready, detached)
		})
}

// copyOutput streams a container's new output until it exits or detached is closed. It closes ready once no
// output can be missed.
func (s *Streams) copyOutput(ctx context.Context, id, path string, outputs map[string]io.Writer, ready chan<- struct{}, detached <-chan struct{}) error {
	ended := either(ctx, s.watchExit(ctx, id), detached)
	if len(outputs) == 0 {
		close(ready)
		select {
		case <-ended:
		case <-ctx.Done():
		}
		return nil
	}
	attachCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	readers, ctx := errgroup.WithContext(ctx)
	var readersStarted []<-chan struct{}
	for stream, w := range outputs {
		started := make(chan struct{})
		readersStarted = append(readersStarted, started)
		readers.Go(func() error {
			return logs.Read(ctx, path, logs.Options{Follow: true, Ended: ended, Stream: stream, Begun: started, Lossless: true}, w)
		})
	}
	loss := make(chan error, 1)
	go func() {
		defer close(loss)
		for _, started := range readersStarted { // otherwise a flushed partial line could precede the readers' start position
			select {
			case <-started:
			case <-ctx.Done():
				return
			}
		}
		// Input waits until line buffering is off: a line-buffered log drops the carriage returns from the replies.
		acceptInput := sync.OnceFunc(func() { close(ready) })
		defer acceptInput()
		if err := s.config.Attach(attachCtx, id, acceptInput); errors.Is(err, keeper.ErrOutputDamaged) {
			loss <- err
		} else if err != nil {
			s.config.Log.Warn("cannot attach to unbuffered output; showing complete lines only", "container", id, "error", err)
		}
	}()
	err := readers.Wait()
	cancel()
	return cmp.Or(err, <-loss)
}

// either returns a channel that is closed when a or b is, unless ctx is done first.
func either(ctx context.Context, a, b <-chan struct{}) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		select {
		case <-a:
		case <-b:
		case <-ctx.Done():
			return
		}
		close(done)
	}()
	return done
}

// copyInput copies the client's input once ready is closed. At EOF it closes the container's stdin if that has
// stdinOnce and no TTY, and otherwise closes detached.
func (s *Streams) copyInput(ctx context.Context, ready <-chan struct{}, detached chan<- struct{}, id string, c *corev1.Container, in io.Reader, stdin io.WriteCloser) {
	select {
	case <-ready:
	case <-ctx.Done():
	}
	_, _ = io.Copy(stdin, in)
	stdin.Close()
	if !c.StdinOnce || c.TTY {
		close(detached)
		return
	}
	// This must also happen after the client has disconnected.
	if err := s.config.Runtime.CloseStdin(context.WithoutCancel(ctx), id); err != nil {
		s.config.Log.Debug("cannot close standard input", "container", id, "error", err)
	}
}

func (s *Streams) resize(ctx context.Context, id string, sizes <-chan remotecommand.TerminalSize) {
	for size := range sizes {
		if err := s.config.Runtime.Resize(ctx, id, container.Size{Width: size.Width, Height: size.Height}); err != nil {
			s.config.Log.Debug("cannot resize the terminal", "container", id, "error", err)
		}
	}
}
