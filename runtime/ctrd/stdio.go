package ctrd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

// A container's standard streams are FIFOs. The shim writes the output to them, and the keeper (the log
// collector process, which outlives the agent) copies it to the log files.

func (r *Runtime) ioDir(id string) string { return filepath.Join(r.config.RunDir, "io", id) }

func (r *Runtime) stdinPath(id string, cached *cachedContainer) string {
	if !cached.stdin {
		return ""
	}
	return filepath.Join(r.ioDir(id), "stdin")
}

// logRate returns the sustained rate, in bytes per second, at which a container's stream is read. Copying 50
// MiB/s costs about one core outside the container's cgroup, so this limits that cost to about its CPU
// request.
func logRate(r container.Resources) uint64 {
	const least, perCore, sharesPerCore = 2 << 20, 50 << 20, 1024
	return least + r.CPUShares*perCore/sharesPerCore
}

// makeIO creates the FIFOs and holds the output FIFOs open until release. The shim waits for a reader when it
// opens them, and must not have to wait for the keeper.
func (r *Runtime) makeIO(id string, cached *cachedContainer) (release func(), err error) {
	if err := os.MkdirAll(r.ioDir(id), 0o700); err != nil {
		return nil, err
	}
	var held []*os.File
	release = func() {
		for _, f := range held {
			f.Close()
		}
	}
	for _, fifo := range []string{cached.log.Stdout, cached.log.Stderr, r.stdinPath(id, cached)} {
		if fifo == "" {
			continue
		}
		if err := unix.Mkfifo(fifo, 0o600); err != nil && !errors.Is(err, unix.EEXIST) {
			release()
			return nil, fmt.Errorf("create FIFO %s: %w", fifo, err)
		}
		if fifo == r.stdinPath(id, cached) {
			continue // the shim does not wait for a writer, and closing ours could send EOF
		}
		f, err := os.OpenFile(fifo, os.O_RDWR|unix.O_NONBLOCK, 0)
		if err != nil {
			release()
			return nil, err
		}
		held = append(held, f)
	}
	return release, nil
}

// removeIO ends the reading of a container's output and removes its FIFOs.
func (r *Runtime) removeIO(ctx context.Context, id string) error {
	if _, err := os.Stat(r.ioDir(id)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if r.config.Logs != nil {
		if err := r.config.Logs.Forget(ctx, id); err != nil {
			return fmt.Errorf("stop log collection: %w", err)
		}
	}
	return os.RemoveAll(r.ioDir(id))
}

func (r *Runtime) collectLogs(ctx context.Context, cached *cachedContainer) error {
	if cached.log.Path == "" {
		return nil
	}
	if err := r.config.Logs.Follow(ctx, cached.log); err != nil {
		return fmt.Errorf("start log collection: %w", err)
	}
	return nil
}

// Stdin implements [container.Runtime].
func (r *Runtime) Stdin(ctx context.Context, id string) (io.WriteCloser, error) {
	cached, err := r.lookup(r.withNamespace(ctx), id)
	if err == nil && !cached.stdin {
		err = fmt.Errorf("stdin is not enabled: %w", container.ErrInvalid)
	}
	var f *os.File
	if err == nil {
		// The shim reads it for as long as the container runs.
		f, err = os.OpenFile(r.stdinPath(id, cached), os.O_WRONLY|unix.O_NONBLOCK, 0)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENXIO) {
			err = container.ErrNotReady
		}
	}
	if err != nil {
		return nil, fmt.Errorf("standard input of container %s: %w", id, err)
	}
	return f, nil
}

// CloseStdin implements [container.Runtime].
func (r *Runtime) CloseStdin(ctx context.Context, id string) error {
	_, err := r.tasks.CloseIO(r.withNamespace(ctx), &tasks.CloseIORequest{ContainerID: id, Stdin: true})
	return r.taskError(ctx, "close standard input of", id, err)
}

// Resize implements [container.Runtime].
func (r *Runtime) Resize(ctx context.Context, id string, size container.Size) error {
	_, err := r.tasks.ResizePty(r.withNamespace(ctx), &tasks.ResizePtyRequest{ContainerID: id, Width: uint32(size.Width), Height: uint32(size.Height)})
	return r.taskError(ctx, "resize terminal of", id, err)
}

// taskError wraps the error of a task call. It turns ErrNotFound into ErrNotReady if the container exists.
func (r *Runtime) taskError(ctx context.Context, what, id string, err error) error {
	if err == nil {
		return nil
	}
	err = translateError(err)
	if errors.Is(err, container.ErrNotFound) {
		if _, getErr := r.containers.Get(r.withNamespace(ctx), id); getErr == nil {
			err = container.ErrNotReady
		}
	}
	return fmt.Errorf("%s container %s: %w", what, id, err)
}
