package stream

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/logs"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// ServeAttach connects a client to a container's first process: what it prints
// from now on until it ends, its standard input and terminal if it has them. With
// an input that stays open for others (stdinOnce: false) it ends when this client's does.
//
// What it prints is read from its log, so that a client that reads slowly never
// holds the container up.
func (s *Streams) ServeAttach(w http.ResponseWriter, r *http.Request, p *corev1.Pod, o *corev1.PodAttachOptions) {
	name, err := containerName(p, o.Container)
	if err != nil {
		refuse(w, err)
		return
	}
	id, err := runningOf(p, name)
	if err != nil {
		refuse(w, err)
		return
	}
	path, err := s.path(p, name, id)
	if err != nil {
		refuse(w, err)
		return
	}
	c := pod.PartOf(p, name).Container
	// What a container has not is not taken from the client either; it may be sent all the same.
	var stdin io.WriteCloser
	if o.Stdin && c.Stdin {
		if stdin, err = s.c.Runtime.Stdin(r.Context(), id); err != nil {
			refuse(w, apierrors.NewInternalError(fmt.Errorf("attach to container %q in pod %q: %w", name, p.Name, err)))
			return
		}
		defer stdin.Close()
	}
	serve(w, r, &remotecommand.Options{Stdin: o.Stdin, Stdout: o.Stdout, Stderr: o.Stderr && !o.TTY, TTY: o.TTY},
		func(ctx context.Context, in io.Reader, out, errs io.WriteCloser, resize <-chan remotecommand.TerminalSize) error {
			ready, said := make(chan struct{}), make(chan struct{})
			if stdin != nil {
				go s.feed(ctx, ready, said, id, c, in, stdin)
			}
			if c.TTY && o.TTY {
				go s.resize(ctx, id, resize)
			}
			outputs := map[string]io.Writer{}
			if o.Stdout {
				outputs["stdout"] = out
			}
			if o.Stderr && !o.TTY {
				outputs["stderr"] = errs
			}
			return s.print(ctx, id, path, outputs, ready, said)
		})
}

// print writes what a container prints from the closing of ready on until its end,
// or that of said.
func (s *Streams) print(ctx context.Context, id, path string, outputs map[string]io.Writer, ready chan<- struct{}, said <-chan struct{}) error {
	ended := first(ctx, s.ended(ctx, id), said)
	if len(outputs) == 0 {
		close(ready)
		select {
		case <-ended:
		case <-ctx.Done():
		}
		return nil
	}
	live, cancel := context.WithCancel(ctx)
	defer cancel()
	all, ctx := errgroup.WithContext(ctx)
	var begun []<-chan struct{}
	for stream, w := range outputs {
		settled := make(chan struct{})
		begun = append(begun, settled)
		all.Go(func() error {
			return logs.Read(ctx, path, logs.Options{Follow: true, Ended: ended, Stream: stream, Begun: settled}, w)
		})
	}
	go func() {
		for _, settled := range begun { // or the beginning of a line is in the log before anybody reads it
			select {
			case <-settled:
			case <-ctx.Done():
				return
			}
		}
		// Input waits for this: a line-buffered log drops the carriage returns from the replies.
		acceptInput := sync.OnceFunc(func() { close(ready) })
		defer acceptInput()
		if err := s.c.Attach(live, id, acceptInput); err != nil {
			s.c.Log.Warn("cannot attach to unbuffered output; showing complete lines only", "container", id, "error", err)
		}
	}()
	return all.Wait()
}

// first is closed with the first of a and b, unless ctx ends before.
func first(ctx context.Context, a, b <-chan struct{}) <-chan struct{} {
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

// feed passes on what the client types, once somebody reads the answers. The end of it is that of the
// container's standard input if the container is to have just one client; else it closes said.
func (s *Streams) feed(ctx context.Context, ready <-chan struct{}, said chan<- struct{}, id string, c *corev1.Container, in io.Reader, stdin io.WriteCloser) {
	select {
	case <-ready:
	case <-ctx.Done():
	}
	_, _ = io.Copy(stdin, in)
	stdin.Close()
	if !c.StdinOnce || c.TTY {
		close(said)
		return
	}
	// Also, and above all, when the client has gone.
	if err := s.c.Runtime.CloseStdin(context.WithoutCancel(ctx), id); err != nil {
		s.c.Log.Debug("cannot close standard input", "container", id, "error", err)
	}
}

func (s *Streams) resize(ctx context.Context, id string, sizes <-chan remotecommand.TerminalSize) {
	for size := range sizes {
		if err := s.c.Runtime.Resize(ctx, id, container.Size{Width: size.Width, Height: size.Height}); err != nil {
			s.c.Log.Debug("cannot resize the terminal", "container", id, "error", err)
		}
	}
}
