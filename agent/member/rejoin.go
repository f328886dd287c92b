package member

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/nodemesh"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// rejoinIfLockedOut uses the join token on a worker node that its cluster no longer accepts. The node gets a new
// key, so every copy of the old one stays revoked. Its volumes and images are not affected.
func (c *Cluster) rejoinIfLockedOut(ctx context.Context) (rejoined bool, err error) {
	token, err := pki.ParseToken(c.settings.Join)
	if err != nil || !join.LockedOut(ctx, c.store, token) {
		return false, nil // ensureCertificate reports an invalid token
	}
	old := c.store
	staged := filepath.Join(c.settings.DataDir, datadir.PKIDir+".new") // an interrupted join resumes with this key
	if c.store, err = pki.Open(staged, nil); err != nil {
		return false, err
	}
	if err := c.newMesh(nodemesh.Saved{}); err != nil {
		return false, err
	}
	err = c.join(ctx)
	if errors.Is(err, join.ErrRefused) && old.Belongs(token.CA) == nil {
		// The token can be the spent one of the first join. The agent must still start, to stop the node's pods.
		c.log.Warn("cannot join the cluster again with this token", "error", err)
		c.store = old
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if err := c.replaceIdentity(staged); err != nil {
		return false, fmt.Errorf("store this node's new key: %w", err)
	}
	return true, c.openStore(ctx)
}

// replaceIdentity installs the key and certificates in staged, and deletes the state of the previous membership.
func (c *Cluster) replaceIdentity(staged string) error {
	data := c.settings.DataDir
	outdated := []string{datadir.FeedDir}
	if !c.mesh.Topology().Active() { // otherwise the join has rewritten the file
		outdated = append(outdated, datadir.MeshFile)
	}
	for _, name := range append(outdated, datadir.PKIDir) {
		if err := os.RemoveAll(filepath.Join(data, name)); err != nil {
			return err
		}
	}
	if err := os.Rename(staged, filepath.Join(data, datadir.PKIDir)); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(data), c.settings.Dirs().SetRemoved(""))
}
