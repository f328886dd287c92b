package lab

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/envtest"
)

// hiddenDirs lists the directories that start empty in a host's overlay of their parent, so that the host sees
// nothing of a pod network or a kubelet that is really installed.
var hiddenDirs = map[string][]string{"/etc": {"cni"}, "/opt": {"cni"}, "/var/lib": {"cni", "kubelet"}}

// overlay gives the host's commands their own view of parent, stored in dir, unless they already have one.
func (h *Host) overlay(dir, parent string) error {
	if h.overrides[parent] != "" {
		return nil
	}
	upper, work, view := filepath.Join(dir, parent, "upper"), filepath.Join(dir, parent, "work"), filepath.Join(dir, parent, "view")
	for _, name := range hiddenDirs[parent] {
		if err := makeDirs(filepath.Join(upper, name), work, view); err != nil {
			return err
		}
		if err := unix.Setxattr(filepath.Join(upper, name), "trusted.overlay.opaque", []byte("y"), 0); err != nil {
			return fmt.Errorf("hide %s/%s: %w", parent, name, err)
		}
	}
	if err := unix.Mount("overlay", view, "overlay", 0, fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", parent, upper, work)); err != nil {
		return fmt.Errorf("mount an overlay of %s: %w", parent, err)
	}
	h.overrides[parent] = view
	return nil
}

// UseStandardDriverDirs gives each host that is created from now on its own /var/lib/kubelet and /run/cdi, so that one
// manifest of a device driver works on all of them. These hosts run their own containerd, which must see the same files.
func (c *Cluster) UseStandardDriverDirs() {
	c.t.Helper()
	if !envtest.Isolated() {
		c.t.Fatalf("device drivers write to /run: run this with make, or through test/isolate")
	}
	views := shortDir(c.t)
	c.t.Cleanup(func() { removeDir(c.t, views) }) // after the hosts
	c.Containerd, c.views = nil, views
}

// separateDriverDirs implements [Cluster.UseStandardDriverDirs] for one host, and stores its files in dir.
func (h *Host) separateDriverDirs(dir string) error {
	const cdiDir = "/run/cdi"
	h.kubeletDir, h.overrides[cdiDir] = "/var/lib/kubelet", filepath.Join(dir, cdiDir)
	if err := makeDirs(cdiDir, h.overrides[cdiDir]); err != nil {
		return err
	}
	return h.overlay(dir, "/var/lib")
}
