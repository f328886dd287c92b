package nodehost

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/agent/nodehealth"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/diskusage"
	"github.com/troupe-sh/troupe/runtime/host"
)

// A consumer is named only if it takes at least the disk's capacity divided by minShareDivisor. Deleting a smaller
// one would not help, and a deleted pod cannot return while the disk is full.
const minShareDivisor = 1000

// diskUsageObserver reports what takes the space of a nearly full disk, as described at [view.DiskUsageKey].
// The data disk takes precedence over a dedicated disk for volumes.
func (n *Node) diskUsageObserver() reasons.Observer {
	dataDir := n.Settings.DataDir
	data := &diskusage.Meter{Dir: dataDir, DataDir: dataDir, Runtime: n.Runtime.Containers}
	volumes := &diskusage.Meter{Dir: disk.Dir(dataDir), DataDir: dataDir, Runtime: n.Runtime.Containers}
	return observer(view.DiskUsageKey(n.Settings.Name), func(ctx context.Context) ([]*messages.Reason, error) {
		space, err := diskOf(data.Dir)
		if space.Reason() != nil {
			kept, _ := n.API.Images.KeptUnused(ctx) // the advice for images is correct without them
			return []*messages.Reason{explainDiskUsage(space, data.Consumers(), kept)}, nil
		}
		space, _ = diskOf(volumes.Dir) // the directory need not exist
		if space.Reason() == nil {
			return nil, err
		}
		usage := explainDiskUsage(space, volumes.Consumers(), nil)
		if len(usage.Notes) > 0 { // no notes means that the survey is still running
			usage.Notes = slices.Insert(usage.Notes, 0, why.Of("its disk for volumes", why.Done("is nearly full")))
		}
		return []*messages.Reason{usage}, err
	})
}

func explainDiskUsage(space nodehealth.Disk, consumers []diskusage.Consumer, keptImages []imagecatalog.Entry) *messages.Reason {
	onlyLacksInodes := space.Free >= host.StorageLow(space.Size)
	if onlyLacksInodes {
		consumers = diskusage.ByInodes(consumers)
	}
	usage := why.Of("its disk", why.Done("is nearly full"))
	for _, c := range consumers {
		amount := why.Bytes(c.Bytes)
		significant := c.Bytes >= space.Size/minShareDivisor
		if onlyLacksInodes {
			significant = c.Inodes >= int64(space.Inodes)/minShareDivisor
			amount = fmt.Sprintf("%s and %s", why.Count(int(c.Inodes), "inode"), amount)
		}
		if !significant {
			continue
		}
		usage.Notes = append(usage.Notes, explainDiskConsumer(c, amount))
		if c.Kind == diskusage.Images && len(keptImages) > 0 {
			usage.Notes = append(usage.Notes, explainKeptImages(keptImages))
		}
	}
	return usage
}

// explainKeptImages names the largest of the unused images that garbage collection keeps.
func explainKeptImages(largestFirst []imagecatalog.Entry) *messages.Reason {
	const maxNamed = 5
	var names []string
	for _, e := range largestFirst[:min(len(largestFirst), maxNamed)] {
		names = append(names, fmt.Sprintf("%s (%s)", e.Name, why.Bytes(e.Size)))
	}
	list := strings.Join(names, ", ")
	if more := len(largestFirst) - maxNamed; more > 0 {
		list += fmt.Sprintf(` and %d more in "troupe image ls --cluster"`, more)
	}
	return why.Of("the newest pushed images", why.Done(`are kept although nothing uses them: %s; "troupe image rm IMAGE" deletes one from the cluster`, list))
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
		return why.Of("the journal", why.Done(`takes %s with its reserve: remove unneeded objects with "troupe delete", and never delete its files`, amount))
	case diskusage.SetAsideJournals:
		return why.Of("set-aside journals", why.Done(`take %s: once the cluster's state is intact, run "rm -r journal/set-aside-*" in the data directory`, amount))
	case diskusage.History:
		return why.Of("the change history", why.Done(`takes %s: lower the setting historySize`, amount))
	case diskusage.Snapshots:
		return why.Of("state snapshots", why.Done(`take %s: delete the oldest files in the data directory's "snapshots", and lower the setting snapshots.keep`, amount))
	default:
		return why.Of("other files", why.Done(`take %s: find them with "du -xh" on the host`, amount))
	}
}
