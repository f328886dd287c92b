package lab

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/troupe-sh/troupe/internal/envtest"
)

// referencePlugins is the directory of Debian's package containernetworking-plugins.
const referencePlugins = "/usr/lib/cni"

// StartWithCNI is [Cluster.Start] for a cluster whose pod network comes from an add-on. Its nodes are
// not Ready until one is installed. Each host has a default route, its own containerd, and its own
// copy of the standard CNI directories with the reference plugins.
func (c *Cluster) StartWithCNI(servers, workers int) {
	t := c.t
	t.Helper()
	if !envtest.Isolated() {
		t.Fatalf("CNI add-ons write to /run: run this with make, or through test/isolate")
	}
	views := shortDir(t)
	t.Cleanup(func() { removeDir(t, views) }) // after the hosts
	c.Containerd, c.Net.routed = nil, true
	for i := range servers + workers {
		h := c.Host(fmt.Sprintf("m%d", i+1))
		if err := h.separateCNIDirs(filepath.Join(views, h.Name)); err != nil {
			t.Fatalf("CNI directories of %s: %v", h.Name, err)
		}
		switch {
		case i == 0:
			h.Options.Flags = append(h.Options.Flags, "--pod-network", "cni")
		case i < servers:
			c.Invite(h, "server")
		default:
			c.Invite(h, "node")
		}
		h.Up()
		t.Cleanup(h.removeCNINetwork)
		c.Hosts = append(c.Hosts, h)
	}
}

// separateCNIDirs gives the host's commands their own view, stored in dir, of the directories that
// CNI add-ons write to. Overlays cover the parents, so that no mount point is created outside /run.
func (h *Host) separateCNIDirs(dir string) error {
	for _, parent := range []string{"/etc", "/opt", "/var/lib"} {
		if err := h.overlay(dir, parent); err != nil {
			return err
		}
	}
	for _, path := range []string{"/run/flannel", "/run/netns"} {
		h.overrides[path] = filepath.Join(dir, path)
		if err := makeDirs(path, h.overrides[path]); err != nil {
			return err
		}
	}
	return os.CopyFS(filepath.Join(h.overrides["/opt"], "cni", "bin"), os.DirFS(referencePlugins))
}

func makeDirs(dirs ...string) error {
	for _, dir := range dirs {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	return nil
}

// removeCNINetwork stops the agent, and fails the test if a pod's address stays allocated. It then
// deletes the add-on's links and iptables rules, which a purge leaves alone.
func (h *Host) removeCNINetwork() {
	if h.t.Failed() {
		h.Dump()
	}
	h.Down("--grace", "1s")
	// host-local keeps a file for each address. The pattern is valid.
	if leaked, _ := filepath.Glob(filepath.Join(h.overrides["/var/lib"], "cni/networks/*/[0-9a-f]*[.:]*")); len(leaked) > 0 {
		h.t.Errorf("addresses on %s were not released: %v", h.Name, leaked)
	}
	for _, kind := range []string{"vxlan", "bridge"} {
		for line := range strings.Lines(h.Exec("ip", "-brief", "link", "show", "type", kind)) {
			if name, _, _ := strings.Cut(line, " "); !strings.HasPrefix(name, "troupe") {
				h.Exec("ip", "link", "delete", name)
			}
		}
	}
	for table := range strings.Lines(h.Exec("nft", "list", "tables")) {
		if !strings.Contains(table, "troupe") {
			h.Exec("nft", "delete "+table)
		}
	}
}
