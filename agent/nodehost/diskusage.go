package nodehost

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/diskusage"
	"github.com/troupe-sh/troupe/runtime/host"
)

// A consumer is named only if it takes at least the disk's capacity divided by minShareDivisor. Deleting a smaller
// one would not help, and a deleted pod cannot return while the disk is full.
const minShareDivisor = 1000

// diskUsageObserver reports what takes the space of a nearly full data disk, as described at [view.DiskUsageKey].
func (n *Node) diskUsageObserver() reasons.Observer {
	meter := &diskusage.Meter{DataDir: n.Settings.DataDir, Runtime: n.Runtime.Containers}
	return observer(view.DiskUsageKey(n.Settings.Name), func(context.Context) ([]*messages.Reason, error) {
		disk, err := n.dataDisk()
		if disk.Reason() == nil {
			return nil, err
		}
		consumers := slices.Clone(meter.Consumers())
		onlyLacksInodes := disk.Free >= host.StorageLow(disk.Size)
		if onlyLacksInodes {
			slices.SortStableFunc(consumers, func(a, b diskusage.Consumer) int { return cmp.Compare(b.Inodes, a.Inodes) })
		}
		usage := why.Of("its data disk", why.Done("is nearly full"))
		for _, c := range consumers {
			amount := why.Bytes(c.Bytes)
			significant := c.Bytes >= disk.Size/minShareDivisor
			if onlyLacksInodes {
				significant = c.Inodes >= int64(disk.Inodes)/minShareDivisor
				amount = fmt.Sprintf("%s and %s", why.Count(int(c.Inodes), "inode"), amount)
			}
			if significant {
				usage.Notes = append(usage.Notes, explainDiskConsumer(c, amount))
			}
		}
		return []*messages.Reason{usage}, nil
	})
}

func explainDiskConsumer(c diskusage.Consumer, amount string) *messages.Reason {
	switch c.Kind {
	case diskusage.Volume:
		r := why.Done("takes %s", amount)
		if reserved := !c.Disk.Thin && !c.Disk.Plain && c.Disk.Project == 0; reserved {
			r = why.As(view.ReservedDisk, r)
		}
		return why.Of("PVC "+c.Disk.Claim, why.Relate(r, api.Key{Name: c.Disk.ID}))
	case diskusage.Pod:
		return why.Of("pod "+c.Pod.Namespace+"/"+c.Pod.Name,
			why.Done(`takes %s in its containers and emptyDir volumes: "troupe delete pod -n %s %s" deletes those files`, amount, c.Pod.Namespace, c.Pod.Name))
	case diskusage.Images:
		return why.Of("images", why.Done(`take %s: list them with "troupe image ls", and remove one with "troupe image rm IMAGE"`, amount))
	case diskusage.Logs:
		return why.Of("logs", why.Done(`take %s: "troupe delete pod" releases a pod's logs, and the setting audit.maxBackups limits audit logs`, amount))
	case diskusage.Journal:
		return why.Of("the journal", why.Done(`takes %s with its history and reserve: remove unneeded objects with "troupe delete", and never delete its files`, amount))
	default:
		return why.Of("other files", why.Done(`take %s: find them with "du -xh" on the host`, amount))
	}
}
