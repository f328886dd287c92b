package compose

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/kubectl/pkg/cmd/attach"
	"k8s.io/kubectl/pkg/util/interrupt"
)

// A client can attach only to a container that has started, and would miss its first output. "run" therefore reads
// the output from the log, and attaches for the input. The API serves a log only with both streams merged.

// statusDelay is how long a pod's status may take to show that its container has exited.
const statusDelay = 30 * time.Second

// relay connects the user's streams to a started container until it exits.
func (r *oneOff) relay(ctx context.Context, pod *corev1.Pod, stdout io.Writer) (*corev1.ContainerStateTerminated, error) {
	if pod.Spec.Containers[0].TTY {
		stdout = &terminalLog{out: r.streams.Out}
	}
	streams, streamCtx := errgroup.WithContext(ctx)
	streams.Go(func() error { return r.copyLog(streamCtx, pod, stdout) })
	streams.Go(func() error {
		err := r.sendInput(streamCtx, pod)
		if err == nil {
			return nil
		}
		if exit, _ := r.awaitExit(streamCtx, pod); exit != nil { // a short command exits before the client attaches
			return nil
		}
		return fmt.Errorf("attach: %w", err)
	})
	if err := streams.Wait(); err != nil {
		return nil, err
	}
	return r.awaitExit(ctx, pod)
}

func (r *oneOff) copyLog(ctx context.Context, pod *corev1.Pod, out io.Writer) error {
	request := &corev1.PodLogOptions{Container: containerNameOf(pod), Follow: true}
	log, err := r.kube.CoreV1().Pods(r.namespace).GetLogs(pod.Name, request).Stream(ctx)
	if err != nil {
		return err
	}
	defer log.Close()
	_, err = io.Copy(out, log)
	return err
}

// sendInput attaches to the container. It also requests the output, because only then does the log get incomplete
// lines such as prompts.
func (r *oneOff) sendInput(ctx context.Context, pod *corev1.Pod) (err error) {
	session := attach.NewAttachOptions(genericiooptions.IOStreams{In: r.streams.In, Out: io.Discard, ErrOut: io.Discard})
	if session.Config, err = r.streamConfig(); err != nil {
		return err
	}
	session.Pod = pod
	session.ContainerName = containerNameOf(pod)
	session.Stdin = r.interactive
	session.TTY = pod.Spec.Containers[0].TTY
	session.Quiet = true
	session.InterruptParent = interrupt.New(func(os.Signal) {}) // by default, a signal would exit before the cleanup
	session.AttachFunc = func(o *attach.AttachOptions, c *corev1.Container, raw bool, sizes remotecommand.TerminalSizeQueue) func() error {
		o.Out = io.Discard // the terminal's setup has replaced it
		return func() error {
			done := make(chan error, 1)
			go func() { done <- attach.DefaultAttachFunc(o, c, raw, sizes)() }()
			select {
			case err := <-done:
				return err
			case <-ctx.Done(): // returning restores the terminal
				return ctx.Err()
			}
		}
	}
	return session.Run()
}

func (r *oneOff) awaitExit(ctx context.Context, pod *corev1.Pod) (exit *corev1.ContainerStateTerminated, err error) {
	err = poll(ctx, statusDelay, func(ctx context.Context) (bool, error) {
		live, err := r.kube.CoreV1().Pods(r.namespace).Get(ctx, pod.Name, metav1.GetOptions{})
		if err != nil {
			return apierrors.IsNotFound(err), err
		}
		exit = lastExitOf(live)
		return exit != nil, nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the exit code: %w", err)
	}
	return exit, nil
}

// terminalLog restores the carriage returns that a log drops until a client attaches.
type terminalLog struct {
	out      io.Writer
	attached bool
}

// Write implements [io.Writer].
func (w *terminalLog) Write(p []byte) (int, error) {
	if w.attached {
		return w.out.Write(p)
	}
	w.attached = bytes.Contains(p, []byte("\r\n"))
	_, err := w.out.Write(bytes.ReplaceAll(p, []byte("\n"), []byte("\r\n")))
	return len(p), err
}

const exactOutputAdvice = `write it to a volume, or use "troupe compose exec -T"`

// checkOutputIsLog fails if standard output goes to a file or a pipe without standard error. Its reader then expects
// the command's exact output, such as a dump.
func checkOutputIsLog(streams genericiooptions.IOStreams) error {
	stdout, stderr := fileInfoOf(streams.Out), fileInfoOf(streams.ErrOut)
	if stdout == nil || stdout.Mode()&os.ModeCharDevice != 0 { // a terminal, or the null device
		return nil
	}
	// On Windows, SameFile takes a pipe and a console for one file.
	if os.SameFile(stdout, stderr) && stdout.Mode() == stderr.Mode() {
		return nil
	}
	return fmt.Errorf(`standard output is redirected, but "run" would mix standard error into it and can drop bytes: `+
		`if the output is data, such as a dump, %s; if it is only a log, add 2>&1`, exactOutputAdvice)
}

// fileInfoOf returns nil if a stream is not an open file.
func fileInfoOf(stream io.Writer) os.FileInfo {
	if file, ok := stream.(*os.File); ok {
		if info, err := file.Stat(); err == nil {
			return info
		}
	}
	return nil
}

// maxReliableOutput is the size at which a log is rotated.
const maxReliableOutput = 10 << 20

// textCheck notices output that a log does not carry reliably.
type textCheck struct {
	out    io.Writer
	size   int64
	binary bool
}

// Write implements [io.Writer].
func (w *textCheck) Write(p []byte) (int, error) {
	w.size += int64(len(p))
	w.binary = w.binary || bytes.IndexByte(p, 0) >= 0
	return w.out.Write(p)
}
