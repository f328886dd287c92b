package persistentvolumes

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// listTimeout bounds the wait for each node's list of disks.
const listTimeout = 5 * time.Second

// orphansOf returns the disks of a PVC on reachable nodes that a pod has used, and that no volume refers to.
func orphansOf(ctx context.Context, hub *journal.Hub, disks Disks, claim string) (all []persistent.Place) {
	for _, node := range keysOf(hub, "nodes") {
		if checkNodesAvailable(hub, node.Name) != nil {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, listTimeout)
		list, _ := callNode(ctx, disks, node.Name, messages.DisksClient.ListDisks, &emptypb.Empty{}) // a node that fails counts as unreachable
		cancel()
		for _, d := range list.GetDisks() {
			if at := (persistent.Place{Node: node.Name, Disk: d.Id}); d.Claim == claim && d.Live && !isReferenced(hub, at) {
				all = append(all, at)
			}
		}
	}
	return all
}

// isReferenced reports whether any volume refers to a disk.
func isReferenced(hub *journal.Hub, at persistent.Place) bool {
	return slices.ContainsFunc(builtInVolumeStatuses(hub), func(status persistent.Status) bool {
		return slices.ContainsFunc(status.Places(), func(p persistent.Place) bool { return p.Node == at.Node && p.Disk == at.Disk })
	})
}

// hasNoOrphans reports whether a search has found no orphaned data of the PVC. While there is some, the search fails
// and is retried. "troupe compose up" makes the same check, but only an administrator can list disks.
func (c *claim) hasNoOrphans() bool {
	done, _ := ensureTask(&c.tasks, searching, "", func(ctx context.Context) (*emptypb.Empty, error) {
		orphans := orphansOf(ctx, c.hub, c.disks, c.key.Namespace+"/"+c.key.Name)
		if len(orphans) == 0 {
			return &emptypb.Empty{}, nil
		}
		adopt := "troupe volume adopt -n " + c.key.Namespace + " " + c.key.Name
		remove := "troupe volume rm-orphan " + orphans[0].Node + "/" + orphans[0].Disk
		return nil, phrase.Format("node %s has orphaned data of this PVC: %s uses it, and %s deletes it",
			orphans[0].Node, phrase.AdminCommand(adopt), phrase.AdminCommand(remove))
	})
	return done != nil
}
