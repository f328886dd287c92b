package cni

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// NamespacePath returns the path at which plugins find the network namespace of a sandbox.
func (p *Plugins) NamespacePath(id string) string {
	return filepath.Join(p.config.NetnsDir, "cni-"+id)
}

// ShareNetnsDir makes the directory of network namespaces a shared mount, as "ip netns" does. A plugin's
// daemon that mounts the directory with HostToContainer propagation then sees later namespaces too.
func (p *Plugins) ShareNetnsDir() error {
	p.netnsDirMu.Lock()
	defer p.netnsDirMu.Unlock()
	dir := p.config.NetnsDir
	share := func() error { return unix.Mount("", dir, "", unix.MS_SHARED, "") }
	err := os.MkdirAll(dir, 0o755)
	if err == nil {
		err = share()
	}
	if errors.Is(err, unix.EINVAL) { // not a mount point yet
		if err = unix.Mount(dir, dir, "", unix.MS_BIND|unix.MS_REC, ""); err == nil {
			err = share()
		}
	}
	if err != nil {
		return fmt.Errorf("make %s a shared mount: %w; check --cni-netns-dir", dir, err)
	}
	return nil
}

// mountNetns mounts a network namespace at path.
func (p *Plugins) mountNetns(namespace, path string) error {
	if err := errors.Join(p.ShareNetnsDir(), unmountNetns(path)); err != nil {
		return err
	}
	err := os.WriteFile(path, nil, 0o444)
	if err == nil {
		err = unix.Mount(namespace, path, "", unix.MS_BIND, "")
	}
	if err != nil {
		return fmt.Errorf("mount the network namespace at %s: %w", path, err)
	}
	return nil
}

func unmountNetns(path string) error {
	for isNamespace(path) {
		if err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return fmt.Errorf("unmount %s: %w", path, err)
		}
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func isNamespace(path string) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && st.Type == unix.NSFS_MAGIC
}
