package kubectl

import (
	"bytes"
	"context"
	"io"
	"net/url"
	"sync/atomic"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/kubectl/pkg/cmd/cp"
	"k8s.io/kubectl/pkg/cmd/exec"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
)

// NewCp is kubectl's cp, but fails if the source does not exist in the container. kubectl then reads a
// valid empty archive and ignores tar's exit status.
func NewCp(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := cp.NewCmdCp(f, streams)
	streams.Out = streams.ErrOut // for tar's error messages
	cmd.Run = func(cmd *cobra.Command, args []string) {
		o := cp.NewCopyOptions(streams)
		o.Container = cmdutil.GetFlagString(cmd, "container")
		o.NoPreserve = cmdutil.GetFlagBool(cmd, "no-preserve")
		o.MaxTries = cmdutil.GetFlagInt(cmd, "retries")
		cmdutil.CheckErr(o.Complete(f, cmd, args))
		cmdutil.CheckErr(o.Validate())
		c := &tarExecutor{readerDone: make(chan struct{}), result: make(chan error, 1)}
		o.Executor = c
		localErr := o.Run()
		cmdutil.CheckErr(c.wait(localErr))
	}
	return cmd
}

// tarExecutor runs tar in a container and records the result of a download.
type tarExecutor struct {
	exec.DefaultRemoteExecutor
	downloading atomic.Bool
	readerDone  chan struct{} // closed when kubectl has stopped reading the archive
	result      chan error
}

// wait returns the remote tar's error, or else the local error err.
func (c *tarExecutor) wait(err error) error {
	close(c.readerDone)
	if !c.downloading.Load() {
		return err
	}
	if err == nil {
		return <-c.result
	}
	select {
	case cause := <-c.result:
		if cause != nil {
			return cause
		}
	default: // do not wait: tar may be blocked on its output forever
	}
	return err
}

// Execute implements [exec.RemoteExecutor].
func (c *tarExecutor) Execute(u *url.URL, config *rest.Config, stdin io.Reader, stdout, stderr io.Writer, tty bool, sizes remotecommand.TerminalSizeQueue) error {
	return c.ExecuteWithContext(context.Background(), u, config, stdin, stdout, stderr, tty, sizes)
}

// ExecuteWithContext implements [exec.RemoteExecutor].
func (c *tarExecutor) ExecuteWithContext(ctx context.Context, u *url.URL, config *rest.Config, stdin io.Reader, stdout, stderr io.Writer, tty bool, sizes remotecommand.TerminalSizeQueue) error {
	// Uploads, and kubectl's "test -d" check of their destination, need no special handling.
	if stdin != nil || u.Query().Get("command") == "test" {
		return c.DefaultRemoteExecutor.ExecuteWithContext(ctx, u, config, stdin, stdout, stderr, tty, sizes)
	}
	c.downloading.Store(true)
	// kubectl does not read the archive's trailing padding. Buffer it, so that tar can exit.
	buffer := make(chunkWriter, 64)
	copied := make(chan struct{})
	go func() {
		defer close(copied)
		for chunk := range buffer {
			if _, err := stdout.Write(chunk); err != nil {
				return
			}
		}
	}()
	err := c.DefaultRemoteExecutor.ExecuteWithContext(ctx, u, config, stdin, buffer, stderr, tty, sizes)
	close(buffer)
	select {
	case <-copied:
	case <-c.readerDone:
	}
	select {
	case <-c.result: // discard the previous attempt's result
	default:
	}
	c.result <- err
	return nil // wait reports the error
}

// chunkWriter queues a copy of each write.
type chunkWriter chan []byte

// Write implements [io.Writer].
func (b chunkWriter) Write(p []byte) (int, error) {
	b <- bytes.Clone(p)
	return len(p), nil
}
