// Package external mounts the volumes of external storage systems, and prepares the devices of DRA drivers. It starts the
// mounter process (package mounter) when the first pod needs it, and keeps it running.
package external

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"net/rpc"
	"os"
	"path/filepath"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/hang"
)

const (
	// Command is the argument with which trouped runs as the mounter. The next argument is [Settings] in JSON.
	Command = "mounter"
	// Service names the RPC service that the mounter serves on its standard input.
	Service = "Mounter"
)

// Settings configure the mounter.
type Settings struct {
	Node   string
	Dir    string // the kubelet directory; drivers expect kubelet's layout and paths
	RunDir string
}

// API returns the socket through which the mounter calls the API as this node.
func (s Settings) API() string { return filepath.Join(s.RunDir, "api") }

// Record returns the file in which the mounter stores a pod and its mounts.
func (s Settings) Record(uid types.UID) string { return filepath.Join(s.RunDir, string(uid)+".json") }

// Mount is a mounted volume of a pod: a directory or a block device.
type Mount struct {
	Path     string
	ReadOnly bool
}

// Config holds the settings and dependencies of [Volumes].
type Config struct {
	Settings
	DataDir string       // the agent's
	API     http.Handler // serves requests with this node's identity
	Log     *slog.Logger
	Monitor *hang.Monitor // kills a mounter that hangs; optional
}

// Volumes manages the external volumes of a node's pods.
type Volumes struct {
	config   Config
	lifetime context.Context
	released *sync.Map // the UIDs that were passed to Release

	mu      sync.Mutex
	mounter *rpc.Client // nil until first needed
}

// New returns Volumes without starting the mounter. The mounter stops when ctx ends, but its mounts remain.
func New(ctx context.Context, c Config) *Volumes {
	return &Volumes{config: c, lifetime: ctx, released: &sync.Map{}}
}

// Expect starts the mounter if p mounts the plugin registration directory, as a CSI or DRA driver does.
func (v *Volumes) Expect(p *corev1.Pod) error {
	for _, vol := range p.Spec.Volumes {
		if vol.HostPath != nil && filepath.Clean(vol.HostPath.Path) == filepath.Join(v.config.Dir, RegistryDir) {
			_, err := v.ensureMounter()
			return err
		}
	}
	return nil
}

// PodsDir returns the pods directory in the kubelet directory.
func (v *Volumes) PodsDir() string { return filepath.Join(v.config.Dir, PodsDir) }

// TakePodsDir takes the kubelet directory without starting the mounter, and returns [Volumes.PodsDir]
// with symbolic links resolved. It fails if the directory belongs to a kubelet or another agent.
func (v *Volumes) TakePodsDir() (string, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if err := acquireDir(v.config.Dir, v.config.DataDir); err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(v.PodsDir())
}

// Mount mounts all volumes of p, and returns them by name. After an error, it returns those that are mounted.
func (v *Volumes) Mount(ctx context.Context, p *corev1.Pod) (map[string]Mount, error) {
	if _, released := v.released.Load(p.UID); released {
		return nil, errors.New("the node is shutting down")
	}
	var mounts map[string]Mount
	if err := v.call(ctx, "Mount", p, &mounts); err != nil {
		_, mounted := v.config.readRecord(p.UID) // net/rpc sends no reply with an error
		return mounted, err
	}
	return mounts, nil
}

// Has reports whether the mount of a pod's volume has been requested since boot.
func (v *Volumes) Has(uid types.UID, name string) bool {
	requested, _ := v.config.readRecord(uid)
	return slices.ContainsFunc(requested.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == name })
}

// Users returns the pods that have requested the mount of a PVC since boot, and not yet its unmount.
func (v *Volumes) Users(claim api.Key) (uids []types.UID) {
	for _, uid := range v.Pods() {
		if requested, _ := v.config.readRecord(uid); slices.Contains(api.ClaimsOf(&requested), claim) {
			uids = append(uids, uid)
		}
	}
	return uids
}

// readRecord returns a pod and its mounts according to [Settings.Record], or zero values if that cannot be read.
func (s Settings) readRecord(uid types.UID) (requested corev1.Pod, mounted map[string]Mount) {
	var r struct {
		Pod    corev1.Pod
		Mounts map[string]Mount
	}
	text, err := os.ReadFile(s.Record(uid))
	if err != nil || json.Unmarshal(text, &r) != nil {
		return corev1.Pod{}, nil
	}
	return r.Pod, r.Mounts
}

// Unmount unmounts a pod's external volumes, if it has any, and abandons its devices.
func (v *Volumes) Unmount(ctx context.Context, uid types.UID) error {
	return errors.Join(v.abandonDevices(uid), v.unmount(ctx, uid))
}

func (v *Volumes) unmount(ctx context.Context, uid types.UID) error {
	_, dirErr := os.Stat(filepath.Join(v.config.DataDir, kubeletLink, PodsDir, string(uid)))
	if _, err := os.Stat(v.config.Record(uid)); errors.Is(err, fs.ErrNotExist) && errors.Is(dirErr, fs.ErrNotExist) {
		return nil
	}
	return v.call(ctx, "Unmount", uid, new(bool)) // the reply is unused
}

// Pods returns the pods that have volumes or devices in the kubelet directory.
func (v *Volumes) Pods() (uids []types.UID) {
	for _, dir := range []string{filepath.Join(v.config.DataDir, kubeletLink, PodsDir), v.config.ownDeviceUsersDir()} {
		entries, _ := os.ReadDir(dir) // usually it does not exist
		for _, e := range entries {
			uids = append(uids, types.UID(e.Name()))
		}
	}
	slices.Sort(uids)
	return slices.Compact(uids)
}

func (v *Volumes) call(ctx context.Context, method string, args, reply any) error {
	mounter, err := v.ensureMounter()
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case c := <-mounter.Go(Service+"."+method, args, reply, nil).Done:
		if c.Error != nil && !errors.As(c.Error, new(rpc.ServerError)) { // the connection failed, not the method
			return fmt.Errorf("the mounter exited (see the agent's log for the cause): %w", c.Error)
		}
		return c.Error
	}
}
