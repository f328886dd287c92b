package lab

import (
	"path/filepath"
	"strconv"
)

// LogDir is the host's /var/log.
func (h *Host) LogDir() string { return filepath.Join(h.Dir, "log") }

// SetHugePages makes the host report that many huge pages of 2 MiB, from its next agent on. The
// kernel's pool stays as it is, so pods cannot allocate them.
func (h *Host) SetHugePages(pages int) {
	h.t.Helper()
	h.overrideFile("/sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages", strconv.Itoa(pages)+"\n")
}
