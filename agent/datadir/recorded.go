package datadir

import (
	"cmp"
	"path/filepath"

	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// Recorded returns the name and the ranges that the data directory's node has; the other fields
// are zero, and so are all for a new node. A single node that joins a cluster becomes a new Node,
// so it has no name yet.
// Damaged files are skipped here, and reported when the agent verifies the directory.
func Recorded(dirs agentdirs.Dirs, join string) agentdirs.Settings {
	last, _, _ := dirs.Read()
	member := certified(filepath.Join(dirs.Data, PKIDir))
	single := certified(filepath.Join(dirs.Data, SingleNodeDir))
	if join != "" && !dirs.IsMember() {
		last.Node, single.Node = "", ""
	}
	return agentdirs.Settings{
		Node:        cmp.Or(member.Node, last.Node, single.Node),
		PodCIDR:     cmp.Or(member.PodCIDR, last.PodCIDR, single.PodCIDR),
		ServiceCIDR: cmp.Or(member.ServiceCIDR, last.ServiceCIDR, single.ServiceCIDR),
	}
}

// certified returns the name and the ranges that are stored with the certificate in dir.
func certified(dir string) agentdirs.Settings {
	files := pki.Inspect(dir)
	s := agentdirs.Settings{Node: files.Identity.Node}
	if c := files.Cluster; files.Issued && c.Pods.IsValid() && c.Services.IsValid() {
		s.PodCIDR, s.ServiceCIDR = c.Pods.String(), c.Services.String()
	}
	return s
}
