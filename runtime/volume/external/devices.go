package external

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// The mounter also runs kubelet's DRA manager, because CSI and DRA drivers register in the same directory. A pod with
// ResourceClaims has two files:
//
//   - An empty file in [Settings.DeviceUsersDir] survives a reboot. The manager unprepares the devices of all other pods.
//   - A file in RunDir has the prepared devices, so that until the next boot the pod needs neither the API nor the driver.

// devicesDir is below the kubelet directory.
const devicesDir = PluginsDir + "/troupe.sh~devices"

// DevicesDir returns the directory of the DRA manager's checkpoints.
func (s Settings) DevicesDir() string { return filepath.Join(s.Dir, devicesDir) }

// DeviceUsersDir returns the directory that has a file for each pod whose devices may be prepared, named by its UID.
func (s Settings) DeviceUsersDir() string { return filepath.Join(s.DevicesDir(), PodsDir) }

func (s Settings) preparedDevices(uid types.UID) string {
	return filepath.Join(s.RunDir, string(uid)+".devices")
}

// ownDeviceUsersDir is DeviceUsersDir, but exists only if the kubelet directory belongs to this agent.
func (c Config) ownDeviceUsersDir() string {
	return filepath.Join(c.DataDir, kubeletLink, devicesDir, PodsDir)
}

// PrepareDevices has the DRA drivers prepare the ResourceClaims of p. It returns the CDI device names by container.
func (v *Volumes) PrepareDevices(ctx context.Context, p *corev1.Pod) (devices map[string][]string, err error) {
	prepared := v.config.preparedDevices(p.UID)
	if text, err := os.ReadFile(prepared); err == nil && json.Unmarshal(text, &devices) == nil {
		return devices, nil
	}
	if _, err := v.ensureMounter(); err != nil { // takes the kubelet directory
		return nil, err
	}
	users := v.config.ownDeviceUsersDir()
	if err := os.MkdirAll(users, 0o750); err != nil {
		return nil, err
	}
	// A temporary file there would count as a pod.
	if err := errors.Join(os.WriteFile(filepath.Join(users, string(p.UID)), nil, 0o600), atomicfile.SyncDir(users)); err != nil {
		return nil, err
	}
	var reply map[string][]string // a cancelled call can still write it
	if err := v.call(ctx, "PrepareDevices", p, &reply); err != nil {
		return nil, err
	}
	text, _ := json.Marshal(reply) // strings always encode
	return reply, atomicfile.Write(prepared, text, 0o600)
}

// UnprepareDevices undoes [Volumes.PrepareDevices], also one that has failed.
func (v *Volumes) UnprepareDevices(ctx context.Context, p *corev1.Pod) error {
	if _, err := os.Stat(filepath.Join(v.config.ownDeviceUsersDir(), string(p.UID))); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := v.call(ctx, "UnprepareDevices", p, new(bool)); err != nil { // the reply is unused
		return err
	}
	return v.abandonDevices(p.UID)
}

// abandonDevices removes a pod's files. If its devices are still prepared, the DRA manager tries every minute to
// unprepare them.
func (v *Volumes) abandonDevices(uid types.UID) error {
	return errors.Join(os.RemoveAll(v.config.preparedDevices(uid)), os.RemoveAll(filepath.Join(v.config.ownDeviceUsersDir(), string(uid))))
}
