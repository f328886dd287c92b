package external

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"k8s.io/kubernetes/pkg/volume/util/hostutil"
)

// What an agent has in kubelet's directory.
const (
	PodsDir     = "pods"
	PluginsDir  = "plugins"
	RegistryDir = "plugins_registry"
	OwnerLink   = "troupe" // to its data directory
)

// link leads from the data directory to kubelet's, once that is the agent's.
const link = "kubelet"

// DirOf is the directory that an agent has taken; empty: none.
func DirOf(dataDir string) string {
	dir, _ := os.Readlink(filepath.Join(dataDir, link))
	if owner, _ := os.Readlink(filepath.Join(dir, OwnerLink)); owner != dataDir {
		return ""
	}
	return dir
}

// take makes a directory the agent's, unless it is a kubelet's or another agent's: each
// would unmount the other's volumes.
func take(dir, dataDir string) error {
	if DirOf(dataDir) != dir {
		if pods, _ := os.ReadDir(filepath.Join(dataDir, link, PodsDir)); len(pods) > 0 {
			return fmt.Errorf("kubeletDir is now %s, but pods have volumes in %s: change it back, or drain the node first", dir, DirOf(dataDir))
		}
		owner, _ := os.Readlink(filepath.Join(dir, OwnerLink))
		_, configured := os.Stat(filepath.Join(dir, "cpu_manager_state")) // every kubelet writes it
		if pods, _ := os.ReadDir(filepath.Join(dir, PodsDir)); owner != dataDir && (owner != "" || len(pods) > 0 || configured == nil) {
			return fmt.Errorf("%s belongs to a kubelet or another agent: choose a separate directory with --kubelet-dir", dir)
		}
		if err := errors.Join(os.MkdirAll(dir, 0o750), relink(dataDir, filepath.Join(dir, OwnerLink)), relink(dir, filepath.Join(dataDir, link))); err != nil {
			return err
		}
	}
	for _, sub := range []string{PodsDir, PluginsDir, RegistryDir} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o750); err != nil {
			return err
		}
	}
	return hostutil.NewHostUtil().MakeRShared(dir) // drivers mount in their containers, for the whole machine
}

func relink(target, name string) error {
	_ = os.Remove(name) // if it stays, the next call says so
	return os.Symlink(target, name)
}
