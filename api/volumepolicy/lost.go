package volumepolicy

import (
	"slices"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// IsLost reports whether a kept volume's data and its standby copy are gone, because their nodes were deleted or were
// replaced by new hosts. disksByNode must have each of those nodes that exists, with nil for one that did not respond.
//
// Lists omit such a volume, but it stays until it expires, because its node can join again with the data.
func IsLost(s persistent.Status, disksByNode map[string]*messages.DiskList) bool {
	mayExist := func(at persistent.Place) bool {
		list, nodeExists := disksByNode[at.Node]
		isDisk := func(d *messages.Disk) bool { return d.Id == at.Disk }
		return nodeExists && (list == nil || slices.ContainsFunc(list.Disks, isDisk))
	}
	return s.Disk != "" && !mayExist(s.Place) && !mayExist(s.Copy)
}
