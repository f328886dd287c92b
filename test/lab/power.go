package lab

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Unplug is like Reboot, but volumes on loop devices also lose their unsynced data. Volumes that are directories
// with a quota keep it, because they share the lab's file system.
func (h *Host) Unplug() {
	h.t.Helper()
	const loopMajor = 7
	roots, _ := filepath.Glob(filepath.Join(h.Data, "volumes/*/root")) // the pattern is valid
	var images []*os.File
	for _, root := range roots {
		var own, around unix.Stat_t
		f, err := os.Open(fmt.Sprintf("/proc/%d/root%s", h.PID(), root))
		if err != nil {
			continue
		}
		defer f.Close()
		statOK := unix.Fstat(int(f.Fd()), &own) == nil && unix.Stat(h.Data, &around) == nil
		onOwnLoopDevice := own.Dev != around.Dev && unix.Major(own.Dev) == loopMajor
		if statOK && onOwnLoopDevice {
			images = append(images, f)
		}
	}
	h.Reboot()
	for _, f := range images {
		if err := shutDown(f); err != nil {
			h.t.Fatalf("shut %s down: %v", f.Name(), err)
		}
	}
	for _, root := range roots {
		_ = os.Remove(root) // also detaches the copies of the mount in other hosts' namespaces
	}
}
