package member

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/nodemesh"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// rejoinIfLockedOut uses the join token on a worker node that its cluster no longer accepts. The node gets a new
// key, so every copy of the old one stays revoked. Its volumes and images are not affected.
func (c *Cluster) rejoinIfLockedOut(ctx context.Context) (rejoined bool, err error) {
	token, err := pki.ParseToken(c.settings.Join)
	if err != nil || !join.LockedOut(ctx, c.store, token) {
		return false, nil // ensureCertificate reports an invalid token
	}
	if err := c.checkNodeName(); err != nil { // its volumes are bound to that name
		return false, err
	}
	old := c.store
	// An interrupted join resumes with the key in this directory. Because its name depends on the key that is
	// being replaced, a later join never finds a revoked key there.
	staged := filepath.Join(c.settings.DataDir, datadir.PKIDir+".after-"+old.Machine())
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
		c.rejoinRefusal = err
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
// After a crash, the node has either its old identity or the new one.
func (c *Cluster) replaceIdentity(staged string) error {
	data := c.settings.DataDir
	outdated := []string{datadir.FeedDir}
	if !c.mesh.Topology().Active() { // otherwise the join has rewritten the file
		outdated = append(outdated, datadir.MeshFile)
	}
	for _, name := range outdated {
		if err := os.RemoveAll(filepath.Join(data, name)); err != nil {
			return err
		}
	}
	current := filepath.Join(data, datadir.PKIDir)
	if err := unix.Renameat2(unix.AT_FDCWD, staged, unix.AT_FDCWD, current, unix.RENAME_EXCHANGE); err != nil { // as on ZFS before 2.2
		return advice.New(fmt.Errorf("exchange %s and %s: %w", staged, current, err), advice.Option{
			Purpose:  "finish the join, which loses nothing (then start the agent again)",
			Commands: []string{advice.MoveAside(current), "mv " + advice.Quote(staged) + " " + advice.Quote(current)},
		})
	}
	if err := atomicfile.SyncDir(data); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(staged), c.settings.Dirs().SetRemoved(""))
}
