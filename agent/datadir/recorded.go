package datadir

import (
	"cmp"
	"path/filepath"

	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// Recorded returns the node name, pod CIDR and Service CIDR that the data directory has recorded. They are
// empty for a new node. join is the join token, if any: a single node that joins a cluster becomes a new
// Node, so its old name is dropped. Damaged files are skipped here, and reported when the agent verifies
// the directory.
//
// The result also has the containerd namespace and the parent cgroup from [agentdirs.Dirs.Names].
func Recorded(dirs agentdirs.Dirs, join string) agentdirs.Settings {
	last, _, _ := dirs.Read()
	member := certificateSettings(filepath.Join(dirs.Data, PKIDir))
	single := certificateSettings(filepath.Join(dirs.Data, SingleNodeDir))
	if join != "" && !dirs.IsMember() {
		last.Node, single.Node = "", ""
	}
	namespace, cgroup := dirs.Names()
	return agentdirs.Settings{
		Node:        cmp.Or(member.Node, last.Node, single.Node),
		PodCIDR:     cmp.Or(member.PodCIDR, last.PodCIDR, single.PodCIDR),
		ServiceCIDR: cmp.Or(member.ServiceCIDR, last.ServiceCIDR, single.ServiceCIDR),

		ContainerdNamespace: namespace,
		CgroupParent:        cgroup,
	}
}

// certificateSettings returns the name and the ranges that are stored with the certificate in dir.
func certificateSettings(dir string) agentdirs.Settings {
	files := pki.Inspect(dir)
	s := agentdirs.Settings{Node: files.Identity.Node}
	if c := files.Cluster; files.Issued && c.Pods.IsValid() && c.Services.IsValid() {
		s.PodCIDR, s.ServiceCIDR = c.Pods.String(), c.Services.String()
	}
	return s
}
