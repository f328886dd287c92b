package external

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"k8s.io/kubernetes/pkg/volume/util/hostutil"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// The entries that an agent creates in the kubelet directory.
const (
	PodsDir     = "pods"
	PluginsDir  = "plugins"
	RegistryDir = "plugins_registry"
	OwnerLink   = "troupe" // a symbolic link to the agent's data directory
)

// kubeletLink is the symbolic link from the data directory to the kubelet directory that the agent owns.
const kubeletLink = "kubelet"

// DirOf returns the kubelet directory that an agent owns, or "".
func DirOf(dataDir string) string {
	dir, _ := os.Readlink(filepath.Join(dataDir, kubeletLink))
	if owner := ownerOf(dir); owner != dataDir && !wasMoved(owner, dataDir) {
		return ""
	}
	return dir
}

// ownerOf returns the data directory that a kubelet directory links to, or "".
func ownerOf(dir string) string {
	owner, _ := os.Readlink(filepath.Join(dir, OwnerLink))
	return owner
}

// wasMoved reports whether dataDir, which links to the kubelet directory, is the owner at a new path. That is so
// if the owner's path has lost that link, or leads to dataDir. A copy of an owner that still exists is not.
func wasMoved(owner, dataDir string) bool {
	_, err := os.Lstat(filepath.Join(owner, kubeletLink))
	return owner != "" && (errors.Is(err, os.ErrNotExist) || agentdirs.Same(owner, dataDir))
}

// acquireDir makes the agent the owner of dir. It fails if a kubelet or another agent uses dir, because each would
// unmount the other's volumes.
func acquireDir(dir, dataDir string) error {
	if DirOf(dataDir) != dir {
		if pods, _ := os.ReadDir(filepath.Join(dataDir, kubeletLink, PodsDir)); len(pods) > 0 {
			return fmt.Errorf("kubeletDir is now %s, but pods have volumes in %s: change it back, or drain the node first", dir, DirOf(dataDir))
		}
		owner := ownerOf(dir)
		_, stateErr := os.Stat(filepath.Join(dir, "cpu_manager_state")) // every kubelet writes it
		pods, _ := os.ReadDir(filepath.Join(dir, PodsDir))
		inUse := owner != "" || len(pods) > 0 || stateErr == nil
		if owner != dataDir && inUse {
			return fmt.Errorf("%s belongs to a kubelet or another agent: choose a separate directory with --kubelet-dir", dir)
		}
		if err := errors.Join(os.MkdirAll(dir, 0o750), relink(dir, filepath.Join(dataDir, kubeletLink))); err != nil {
			return err
		}
	}
	if ownerOf(dir) != dataDir { // dir is new, or the data directory was moved
		if err := relink(dataDir, filepath.Join(dir, OwnerLink)); err != nil {
			return err
		}
	}
	for _, sub := range []string{PodsDir, PluginsDir, RegistryDir} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o750); err != nil {
			return err
		}
	}
	return hostutil.NewHostUtil().MakeRShared(dir) // mounts must propagate from the drivers' containers to the host
}

func relink(target, name string) error {
	_ = os.Remove(name) // Symlink fails if this did
	return os.Symlink(target, name)
}
