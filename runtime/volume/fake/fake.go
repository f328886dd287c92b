// Package fake is an in-memory replacement for package volume, for tests. Its volumes
// contain the same files.
package fake

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/volume"
)

// Volumes fakes the volumes of a node's pods.
type Volumes struct {
	machine pod.Machine

	mu           sync.Mutex
	filesByPod   map[types.UID]map[string]string // volume/path → content
	failuresLeft int
	setups       int
}

// New returns an empty Volumes.
func New(m pod.Machine) *Volumes {
	return &Volumes{machine: m, filesByPod: map[types.UID]map[string]string{}}
}

// Fail makes the next n calls fail.
func (v *Volumes) Fail(n int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.failuresLeft = n
}

// Put simulates the leftover volumes of a pod.
func (v *Volumes) Put(uid types.UID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.filesByPod[uid] = map[string]string{}
}

// Files returns the content of a pod's files by volume/path, or nil if its volumes are not set up.
func (v *Volumes) Files(uid types.UID) map[string]string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.filesByPod[uid])
}

// File returns the content of a file in a pod's volume, or "" if it does not exist.
func (v *Volumes) File(uid types.UID, volume, path string) string {
	return v.Files(uid)[volume+"/"+path]
}

// Setups returns the number of calls of Setup.
func (v *Volumes) Setups() int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.setups
}

func (v *Volumes) injectedFailure() error {
	if v.failuresLeft > 0 {
		v.failuresLeft--
		return errors.New("MountVolume.SetUp failed for volume \"v\" : no such device")
	}
	return nil
}

// Setup fakes [volume.Volumes.Setup].
func (v *Volumes) Setup(_ context.Context, p *corev1.Pod, s api.Sources) (pod.VolumePaths, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.setups++
	if err := v.injectedFailure(); err != nil {
		return nil, err
	}
	files, paths := map[string]string{}, pod.VolumePaths{}
	var errs []error
	for _, vol := range pod.UsedVolumes(p) {
		dir := "/pods/" + string(p.UID) + "/" + vol.Name
		payload, err := volume.Files(p, vol, s, v.machine)
		if err != nil {
			errs = append(errs, fmt.Errorf("MountVolume.SetUp failed for volume %q : %w", vol.Name, err))
			for path, content := range v.filesByPod[p.UID] {
				if strings.HasPrefix(path, vol.Name+"/") {
					files[path] = content
					paths[vol.Name] = pod.VolumePath{Path: dir, Stale: true}
				}
			}
			continue
		}
		paths[vol.Name] = pod.VolumePath{Path: dir}
		for path, f := range payload {
			files[vol.Name+"/"+path] = string(f.Data)
		}
	}
	if len(paths) > 0 || len(errs) == 0 {
		v.filesByPod[p.UID] = files
	}
	return paths, errors.Join(errs...)
}

// Mounts fakes [volume.Volumes.Mounts]. A subPathExpr is expanded, and appended to the volume's path.
func (v *Volumes) Mounts(_ context.Context, p *corev1.Pod, c *corev1.Container, in pod.Setting) (mounts []container.Mount, _ error) {
	for _, m := range c.VolumeMounts {
		sub, err := volume.SubPath(p, c, m, in)
		if err != nil {
			return nil, err
		}
		mounts = append(mounts, container.Mount{HostPath: filepath.Join(in.Volumes[m.Name].Path, sub), ContainerPath: m.MountPath})
	}
	return mounts, nil
}

// Teardown fakes [volume.Volumes.Teardown].
func (v *Volumes) Teardown(_ context.Context, uid types.UID) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if err := v.injectedFailure(); err != nil {
		return err
	}
	delete(v.filesByPod, uid)
	return nil
}

// Again fakes [volume.Volumes.Again].
func (v *Volumes) Again(types.UID) (time.Duration, bool) { return 0, false }

// Pods fakes [volume.Volumes.Pods].
func (v *Volumes) Pods(context.Context) ([]types.UID, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Sorted(maps.Keys(v.filesByPod)), nil
}
