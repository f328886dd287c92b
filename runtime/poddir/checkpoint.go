package poddir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// checkpointsDir is the subdirectory of a pod's directory with one file per container name.
const checkpointsDir = "checkpoints"

// storedCheckpoint is the content of a file in checkpointsDir.
type storedCheckpoint struct {
	pod.ContainerCheckpoint
	Boot   string        `json:"boot"`             // the kernel's boot ID
	KillAt time.Duration `json:"killAt,omitempty"` // since boot
}

func (d *Dir) checkpointsOf(uid types.UID) string {
	return filepath.Join(d.podsDir, string(uid), checkpointsDir)
}

// SaveCheckpoint replaces a container's checkpoint. It writes nothing once ctx is cancelled, so a
// worker that has failed cannot overwrite what its successor reads or writes.
func (d *Dir) SaveCheckpoint(ctx context.Context, uid types.UID, name string, c pod.ContainerCheckpoint) error {
	boot, now, err := bootClock()
	if err != nil {
		return err
	}
	stored := storedCheckpoint{ContainerCheckpoint: c, Boot: boot}
	if c.Stop.Left > 0 {
		stored.KillAt = now + c.Stop.Left
	}
	b, err := json.Marshal(stored)
	if err != nil {
		return err
	}
	d.checkpointMu.Lock()
	defer d.checkpointMu.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := os.MkdirAll(d.checkpointsOf(uid), 0o750); err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(d.checkpointsOf(uid), name), b, 0o600) // a hook's error may contain secrets
}

// Checkpoint returns a container's checkpoint with the grace period left now. The result is zero if
// none was saved. Of an earlier boot's checkpoint, only [pod.ContainerCheckpoint.AfterReboot] remains.
func (d *Dir) Checkpoint(_ context.Context, uid types.UID, name string) (pod.ContainerCheckpoint, error) {
	file := filepath.Join(d.checkpointsOf(uid), name)
	d.checkpointMu.Lock()
	b, err := os.ReadFile(file)
	d.checkpointMu.Unlock()
	if errors.Is(err, fs.ErrNotExist) {
		return pod.ContainerCheckpoint{}, nil
	}
	if err != nil {
		return pod.ContainerCheckpoint{}, err
	}
	var stored storedCheckpoint
	if err := json.Unmarshal(b, &stored); err != nil {
		return pod.ContainerCheckpoint{}, fmt.Errorf("read %s: %w", file, err)
	}
	boot, now, err := bootClock()
	if err != nil {
		return pod.ContainerCheckpoint{}, err
	}
	if boot != stored.Boot {
		return stored.AfterReboot(), nil
	}
	stored.Stop.Left = max(stored.KillAt-now, 0)
	return stored.ContainerCheckpoint, nil
}
