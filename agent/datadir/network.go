package datadir

import (
	"path/filepath"

	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/runtime/sandbox"
)

// ResumeNetwork updates s with the network options (IPv6 ranges, CNI) that the data directory has recorded.
// It applies to a single node and to the first server of a new cluster. Members and joining nodes get their
// options from the cluster later.
func ResumeNetwork(s *settings.Settings) error {
	if s.Join != "" || s.Dirs().IsMember() {
		return nil
	}
	last, _, _ := s.Dirs().Read() // Prepare has reported a damaged file
	recorded := lastNetwork(last)
	if files := pki.Inspect(filepath.Join(s.DataDir, SingleNodeDir)); files.Issued && files.Cluster.Pods.IsValid() {
		recorded = files.Cluster.Network
	}
	namespaces, _ := filepath.Glob(sandbox.NetworkNamespace(s.RunDir, "*")) // fails only for a malformed pattern
	const member = false
	hasPods := len(namespaces) > 0
	return s.ResumeNetwork(recorded, member, hasPods)
}

// lastNetwork returns the options with which the previous agent ran.
func lastNetwork(last agentdirs.Settings) clusternet.Options {
	return clusternet.Options{Pods6: last.PodCIDR6, Services6: last.ServiceCIDR6, CNI: last.CNI}
}
