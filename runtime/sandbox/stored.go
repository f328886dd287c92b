package sandbox

import (
	"fmt"
	"net/netip"
	"os"

	"github.com/troupe-sh/troupe/runtime/container"
)

// PodsByAddress returns the pods that have a network namespace on this node, by IPv4 address. It only reads files,
// so it works before the pod network is configured.
func PodsByAddress(runDir, dataDir string) (map[netip.Addr]container.Pod, error) {
	s := &Store{config: Config{RunDir: runDir, DataDir: dataDir}}
	entries, err := os.ReadDir(s.pinsDir())
	if err != nil {
		return nil, fmt.Errorf("list sandboxes: %w", err)
	}
	pods := map[netip.Addr]container.Pod{}
	for _, entry := range entries {
		rec, _, err := s.readRecord(entry.Name()) // a sandbox without a record is created again
		if err == nil && rec.Addr.IsValid() && pinned(NetworkNamespace(runDir, entry.Name())) {
			pods[rec.Addr] = rec.Spec.Pod
		}
	}
	return pods, nil
}
