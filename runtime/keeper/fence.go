package keeper

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// This file keeps the node's lease in force while the keeper hangs, and when it is replaced.

// fenceIfExpired kills the containers that need the lease if it has expired. The keeper does that too, but
// the leader replaces their pods long before a hung keeper is replaced.
func (c *Client) fenceIfExpired() {
	if left := c.LeaseLeft(); left > 0 {
		c.fence.Reset(left)
		return
	}
	if HoldsLease(c.cfg.RunDir) { // the previous agent got a longer lease, as for an upgrade
		c.fence.Reset(time.Second)
		return
	}
	c.mu.Lock()
	cgroups := maps.Clone(c.leased)
	c.mu.Unlock()
	for id, group := range cgroups {
		if err := KillCgroup(group); err != nil {
			c.cfg.Log.Error("cannot kill a container after the node's lease expired", "container", id, "error", err)
		}
	}
}

// saveLease stores the renewals that the previous keeper has missed. Without them, the next keeper would
// kill the containers as soon as it starts. No keeper may be running.
func (c *Client) saveLease() error {
	c.mu.Lock()
	expiry, needed := c.leaseExpiry, len(c.leased) > 0
	c.mu.Unlock()
	if !needed {
		return nil
	}
	file, saved, err := OpenLeaseFile(c.cfg.RunDir)
	if err != nil || saved >= expiry {
		return err
	}
	return file.Save(expiry)
}

const cgroupRoot = "/sys/fs/cgroup"

// KillCgroup kills all processes in and below a cgroup, in every hierarchy. A missing cgroup is not an error.
func KillCgroup(group string) error {
	roots := []string{cgroupRoot} // cgroup v2
	if _, err := os.Stat(filepath.Join(cgroupRoot, "cgroup.controllers")); err != nil {
		if roots, err = filepath.Glob(filepath.Join(cgroupRoot, "*")); err != nil {
			return err
		}
	}
	var failed error
	for _, root := range roots {
		// A cgroup that is removed during the walk has no process.
		_ = filepath.WalkDir(filepath.Join(root, group), func(path string, e fs.DirEntry, err error) error {
			if err != nil || e.Name() != "cgroup.procs" {
				return nil
			}
			b, _ := os.ReadFile(path)
			for _, f := range strings.Fields(string(b)) {
				pid, err := strconv.Atoi(f)
				if err != nil || pid <= 1 {
					continue
				}
				if err := unix.Kill(pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
					failed = errors.Join(failed, fmt.Errorf("kill process %d: %w", pid, err))
				}
			}
			return nil
		})
	}
	return failed
}
