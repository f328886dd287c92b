//go:build linux

package agentdirs

import "path/filepath"

// IsMember reports whether the node has a certificate of a multi-node cluster.
func (d Dirs) IsMember() bool { return exists(filepath.Join(d.Data, "pki", "machine.crt")) }
