package view

import (
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
)

// DiskUsageKey is the subject of the observation whose notes list what takes the space of a node's nearly full data
// disk, largest first. The notes name the data of all namespaces, so the key is not that of any object.
//
// The note for a volume has one related key, whose name is the disk's ID. The server adds the advice, because a worker
// node has no replica of the PersistentVolumes.
func DiskUsageKey(node string) api.Key { return api.Key{Resource: "diskusage", Name: node} }

// ReservedDisk marks the note for a volume that keeps its space on the host when files are deleted.
const ReservedDisk catalog.Variant = "ReservedDisk"
