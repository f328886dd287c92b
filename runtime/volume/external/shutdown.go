package external

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/flush"
)

const (
	flushTimeout = 2 * time.Second        // the kernel keeps writing afterwards
	replyTime    = 500 * time.Millisecond // for the mounter to report that its own timeout has passed
)

// RecordedPods returns the mounter's minimal copies of the pods that have external volumes.
func (s Settings) RecordedPods() (pods []corev1.Pod) {
	files, _ := os.ReadDir(s.RunDir) // usually it does not exist
	for _, f := range files {
		if p, _ := s.readRecord(types.UID(strings.TrimSuffix(f.Name(), ".json"))); p.UID != "" {
			pods = append(pods, p)
		}
	}
	return pods
}

// Release is [Volumes.Unmount] for a shutdown. It first flushes the volumes, in case their driver hangs, and makes
// later calls of [Volumes.Mount] for the pod fail.
func (v *Volumes) Release(ctx context.Context, uid types.UID) error {
	if _, repeated := v.released.LoadOrStore(uid, true); !repeated {
		err := flush.Mounts(ctx, filepath.Join(v.config.DataDir, kubeletLink, PodsDir, string(uid)), flushTimeout)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			v.config.Log.Warn("cannot flush a pod's external volumes before unmounting them", "error", err)
		}
	}
	return v.unmount(ctx, uid) // the pod keeps its devices, because it may start again after the reboot
}

// AwaitUnstaged waits until the volumes that no pod uses are unstaged. After timeout, it flushes all volumes instead.
// In both cases it returns the pods that still use any. It is for a shutdown: no PVC can be mounted afterwards.
func (v *Volumes) AwaitUnstaged(ctx context.Context, timeout time.Duration) (users []types.UID, err error) {
	err = v.await(ctx, "AwaitUnstaged", timeout)
	// With no time left, a pod may have failed to stop, and so still count as its volumes' user.
	if dir := DirOf(v.config.DataDir); dir != "" && (err != nil || timeout <= 0) {
		err = errors.Join(err, flush.Mounts(ctx, dir, flushTimeout))
	}
	for _, p := range v.config.RecordedPods() {
		users = append(users, p.UID)
	}
	return users, err
}

// AwaitReported waits until the Node's status.volumesInUse is up to date.
func (v *Volumes) AwaitReported(ctx context.Context, timeout time.Duration) error {
	return v.await(ctx, "AwaitReported", timeout)
}

// await calls a method that takes a timeout, unless the node has no use for a mounter.
func (v *Volumes) await(ctx context.Context, method string, timeout time.Duration) error {
	v.mu.Lock()
	started := v.mounter != nil
	v.mu.Unlock()
	if !started && len(v.config.RecordedPods()) == 0 { // a restarted agent may not have started it yet
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout+replyTime)
	defer cancel()
	if err := v.call(ctx, method, timeout, new(bool)); err != nil { // the reply is unused
		return fmt.Errorf("wait for the mounter: %w", err)
	}
	return nil
}
