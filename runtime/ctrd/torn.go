package ctrd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

// When containerd dies amid a start, it finds again what there was of it, and
// neither goes on with it nor takes it away: a shim without a task, a bundle
// without a shim, a shim that it knows nothing of. Each would be in the way of
// that task for ever.

var (
	// bundleLeft is containerd's complaint about the directory of a task.
	bundleLeft = regexp.MustCompile(`mkdir (/\S+): file exists`)
	// runcLeft is runc's about a container of its own. containerd has had it
	// removed when we hear of it.
	runcLeft = regexp.MustCompile(`container with (?:given ID already|id) exists`)
)

// clear takes away what keeps a task from being made, if cause speaks of any. A
// task that has not been started and has ended is no better than none.
func (r *Runtime) clear(ctx context.Context, id string, k *known, cause error) (cleared bool, err error) {
	if errdefs.IsAlreadyExists(cause) {
		p, err := r.task(ctx, id)
		if err != nil && !errors.Is(err, container.ErrNotFound) || err == nil && p.Status != task.Status_STOPPED {
			return false, err
		}
		r.c.Log.Info("cleaning up after an interrupted container start", "container", id, "left", "a shim without a task")
		return true, r.deleteTask(ctx, id)
	}
	if left := bundleLeft.FindStringSubmatch(cause.Error()); left != nil && strings.HasSuffix(left[1], "/"+r.c.Namespace+"/"+id) {
		r.c.Log.Info("cleaning up after an interrupted container start", "container", id, "left", left[1])
		r.endShim(ctx, k)
		if err := mount.UnmountRecursive(filepath.Join(left[1], "rootfs"), 0); err != nil {
			return false, fmt.Errorf("clean up after an interrupted start: %w", err)
		}
		return true, os.RemoveAll(left[1])
	}
	return runcLeft.MatchString(cause.Error()), nil
}

// deleteTask removes a task that does not run, with its shim if that serves no
// other. Also one that has a shim alone.
func (r *Runtime) deleteTask(ctx context.Context, id string) error {
	if _, err := r.tasks.Delete(ctx, &tasks.DeleteTaskRequest{ContainerID: id}); err != nil && !errdefs.IsNotFound(native(err)) {
		return kind(err)
	}
	return nil
}

// endShim ends the shim of a container's group if nothing of the group has a
// task: containerd may not know of it any more, and it may wait for a containerd
// that is no more.
func (r *Runtime) endShim(ctx context.Context, k *known) {
	for id, other := range r.known.inSandbox(k.sandbox) {
		if other.group != k.group {
			continue
		}
		if _, err := r.task(ctx, id); !errors.Is(err, container.ErrNotFound) {
			return
		}
	}
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return
	}
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || !r.isShim(pid, k.group) {
			continue
		}
		fd, err := unix.PidfdOpen(pid, 0)
		if err != nil {
			continue
		}
		if r.isShim(pid, k.group) { // looked at after the descriptor holds it, so that it is not another by then
			r.c.Log.Info("stopping an orphaned shim", "pid", pid, "group", k.group)
			if unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0) == nil {
				// Until then the next shim would take its socket for that of one that answers.
				_, _ = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(time.Second/time.Millisecond))
			}
		}
		unix.Close(fd)
	}
}

// isShim tells whether a process is the shim that our containerd has begun for a group.
func (r *Runtime) isShim(pid int, group string) bool {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil || !bytes.Contains(raw, []byte("containerd-shim")) {
		return false
	}
	args := strings.Split(string(raw), "\x00")
	has := func(flag, value string) bool {
		i := slices.Index(args, flag)
		return i >= 0 && i+1 < len(args) && args[i+1] == value
	}
	return has("-namespace", r.c.Namespace) && has("-id", group) && has("-address", r.c.Address)
}
