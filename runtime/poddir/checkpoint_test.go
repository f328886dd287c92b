package poddir_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/poddir"
)

// A checkpoint lets a restarted agent resume a container's hook or stop. It is void after a reboot. Stop.Left is the
// remaining grace period, which keeps running, so the test rounds it. "u1" is the pod's UID, and "c" the container. The
// saved values are arbitrary.
func TestContainerCheckpoint(t *testing.T) {
	data, ctx := t.TempDir(), t.Context()
	d := poddir.New(data, slog.Default())
	var none pod.ContainerCheckpoint
	if got, err := d.Checkpoint(ctx, "u1", "c"); got != none || err != nil {
		t.Errorf("without a file: %+v, %v; want an empty checkpoint", got, err)
	}

	want := pod.ContainerCheckpoint{Attempt: 3, Streak: 1, PostStartPending: true, Stop: pod.ContainerStop{Cause: pod.SpecChanged, Signaled: true, Left: time.Hour}}
	if err := d.SaveCheckpoint(ctx, "u1", "c", want); err != nil {
		t.Fatal(err)
	}
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	if err := d.SaveCheckpoint(cancelled, "u1", "c", none); !errors.Is(err, context.Canceled) {
		t.Errorf("a cancelled write returned %v", err)
	}
	got, err := poddir.New(data, slog.Default()).Checkpoint(ctx, "u1", "c")
	got.Stop.Left = got.Stop.Left.Round(time.Hour)
	if got != want || err != nil {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}

	file := filepath.Join(data, "pods", "u1", "checkpoints", "c")
	put(t, file, `{"boot":"another","attempt":1}`)
	if got, err := d.Checkpoint(ctx, "u1", "c"); got != none || err != nil {
		t.Errorf("after a reboot: %+v, %v; want an empty checkpoint", got, err)
	}
	put(t, file, `{"boot":"another","attempt":1,"streak":3,"interrupted":true}`)
	if got, err := d.Checkpoint(ctx, "u1", "c"); got != (pod.ContainerCheckpoint{Attempt: 1, Interrupted: true}) || err != nil {
		t.Errorf("after a shutdown: %+v, %v; want only the interrupted attempt", got, err)
	}
	put(t, file, `{"attempt":1,`)
	if got, err := d.Checkpoint(ctx, "u1", "c"); got != none || err == nil {
		t.Errorf("from a truncated file: %+v, %v; want an empty checkpoint and an error", got, err)
	}

	if uids, err := d.Pods(ctx); len(uids) != 1 || err != nil {
		t.Errorf("pods with files: %v, %v; want u1", uids, err)
	}
	if err := d.Remove(ctx, "u1"); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(filepath.Join(data, "pods")); len(left) > 0 || err != nil {
		t.Errorf("Remove left %v, %v", left, err)
	}
}
