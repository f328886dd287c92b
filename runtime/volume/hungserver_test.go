//go:build integration

package volume

import (
	"context"
	"fmt"
	"runtime/pprof"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// hang mounts a FUSE file system without a server on dir. Every access blocks until release is called.
func hang(t *testing.T, dir string) (release func()) {
	t.Helper()
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	must.Succeed(t, err)
	release = sync.OnceFunc(func() {
		unix.Close(fd)
		_ = unix.Unmount(dir, unix.MNT_DETACH) // a failure shows when dir is removed
	})
	t.Cleanup(release)
	must.Succeed(t, unix.Mount("hung", dir, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", fd)))
	return release
}

func isOpeningASubPath() bool {
	var stacks strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // a Builder does not fail
	return strings.Contains(stacks.String(), "binding.open")
}

func TestAHungSubPathBlocksNeitherOthersNorTheTeardown(t *testing.T) {
	v, _ := newVolumes(t)
	p := newPod([]corev1.Volume{emptyDirVolume("remote", corev1.EmptyDirVolumeSource{}), emptyDirVolume("local", corev1.EmptyDirVolumeSource{})})
	paths, err := v.Setup(t.Context(), p, api.Sources{})
	must.Succeed(t, err)
	paths["remote"] = pod.VolumePath{Path: t.TempDir()}
	release := hang(t, paths["remote"].Path)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	context.AfterFunc(ctx, release)
	mount := func(volume string) error {
		c := &corev1.Container{Name: volume, VolumeMounts: []corev1.VolumeMount{{Name: volume, MountPath: "/data", SubPath: "sub"}}}
		_, err := v.Mounts(ctx, p, c, pod.Setting{Volumes: paths})
		return err
	}

	hung := make(chan error, 1)
	go func() { hung <- mount("remote") }()
	for !isOpeningASubPath() && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	must.Succeed(t, mount("local"), v.Teardown(ctx, p.UID))
	cancel()
	if err := <-hung; err == nil {
		t.Error("the hung subPath was mounted after the teardown")
	}
}
