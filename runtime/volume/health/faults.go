package health

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/catalog"
)

// A volume is full, or nearly full, if its free space is below both a percentage and a number of bytes.
const (
	fullPercent       = 1
	fullBytes         = 16 << 20
	nearlyFullPercent = 10
	nearlyFullBytes   = 10 << 30
	fewInodesPercent  = 5
)

// Fault is a failure of a mounted volume.
type Fault struct {
	Code     string
	Text     string // continues a sentence whose subject is the volume
	Writable bool   // writes still succeed
	Advisory bool   // it can be intended
}

// sample is one measurement of a volume.
type sample struct {
	err      error
	fs       unix.Statfs_t // of the volume's file system
	root     unix.Stat_t   // of its root directory
	empty    bool          // measured only if the root directory denies writes, or data is expected
	hostFull bool          // the host file system that backs the volume is full

	unreserved bool // the volume takes space from the host as it fills
	unlimited  bool // the volume is a directory without a quota, so fs describes the host
}

func (s sample) readOnly() bool { return s.fs.Flags&unix.ST_RDONLY != 0 }

// fault returns the most severe fault of v, or nil.
// A read-only volume that was never known to be writable is taken to be read-only on purpose.
func (s sample) fault(v Volume, wasWritable bool) *Fault {
	expand := "delete files, or increase the PVC's storage request"
	if s.unlimited {
		expand = "it shares the node's disk, so delete files, or free disk space on the node"
	}
	blockSize := uint64(s.fs.Bsize)
	free := s.fs.Bavail * blockSize
	used := (s.fs.Blocks - s.fs.Bfree) * blockSize
	size := free + used // without the blocks that are reserved for root
	switch {
	case s.hostFull:
		return &Fault{Code: catalog.VolumeHostFull, Text: "has no reserved space, and the node's disk that holds it is full: free disk space on the node, or move the volume"}
	case s.err != nil:
		return &Fault{Code: catalog.VolumeIOError, Text: fmt.Sprintf(`cannot be accessed (%v): check its disk or storage server and "dmesg" on the node, then re-create its pods`, s.err)}
	case s.readOnly() && s.unreserved && !s.unlimited:
		return &Fault{Code: catalog.VolumeReadOnly, Text: `was remounted read-only, usually because the node's disk was full: free disk space on the node, and its containers restart with a writable volume; otherwise check "dmesg" there`}
	case s.readOnly() && wasWritable:
		return &Fault{Code: catalog.VolumeReadOnly, Text: `was remounted read-only, usually because of an I/O error: check "dmesg" on the node, then stop all its pods and start them again`}
	case s.readOnly():
		return nil
	case free < min(size/100*fullPercent, fullBytes):
		return &Fault{Code: catalog.VolumeFull, Text: fmt.Sprintf("is full, with no space left of its usable %dMi: %s", size>>20, expand)}
	case s.fs.Files > 0 && s.fs.Ffree == 0:
		return &Fault{Code: catalog.VolumeOutOfInodes, Text: fmt.Sprintf("has used all of its %d inodes, so no file can be created: %s", s.fs.Files, expand)}
	case s.deniesAllWrites(v.Users):
		remedy := "set securityContext.fsGroup (which does not apply to hostPath)"
		if v.RejectsFSGroup {
			remedy = "run the container as its owner"
		}
		return &Fault{Code: catalog.VolumePermissionDenied, Text: fmt.Sprintf("belongs to user %d with mode %04o, so user %d has no permission to write to it: "+
			"change its owner in an init container, %s, or mount it with readOnly", s.root.Uid, s.root.Mode&0o7777, v.Users[0], remedy)}
	case free < min(size/100*nearlyFullPercent, nearlyFullBytes):
		return &Fault{Code: catalog.VolumeNearlyFull, Text: fmt.Sprintf("is %d%% full, with %dMi left: %s", used*100/size, free>>20, expand), Writable: true}
	case s.fs.Ffree < s.fs.Files/100*fewInodesPercent:
		return &Fault{Code: catalog.VolumeNearlyFull, Text: fmt.Sprintf("has only %d of its %d inodes left: %s", s.fs.Ffree, s.fs.Files, expand), Writable: true}
	}
	return nil
}

// advisoryFault returns a fault of v that can be intended, or nil.
func (s sample) advisoryFault(v Volume) *Fault {
	switch {
	case s.err != nil || s.readOnly() || s.root.Mode&unix.S_IFMT != unix.S_IFDIR:
	case v.HostPath && s.deniesAllWrites(v.Users):
		return &Fault{Code: catalog.VolumePermissionDenied, Advisory: true, Text: fmt.Sprintf("belongs to user %d with mode %04o, so user %d has no permission to write to it: "+
			"change its owner on the node or in an init container (fsGroup does not apply to hostPath), or mount it with readOnly", s.root.Uid, s.root.Mode&0o7777, v.Users[0])}
	case v.DataPath != "" && s.empty:
		return &Fault{Code: catalog.VolumeEmpty, Advisory: true, Text: fmt.Sprintf("is mounted at %s and is still empty: "+
			"if the app stores its data in another directory, that data is lost at each restart, so make mountPath the app's data directory", v.DataPath)}
	}
	return nil
}

// deniesAllWrites reports whether users can write neither to the root directory nor below it, because it is empty or only
// its owner can enter it.
func (s sample) deniesAllWrites(users []int64) bool {
	onlyOwnerEnters := s.root.Mode&(unix.S_IXGRP|unix.S_IXOTH) == 0
	return s.deniesWrites(users) && (s.empty || onlyOwnerEnters)
}

// localFileSystems decide access by owner and mode. A file server can map users instead.
var localFileSystems = []uint32{unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.TMPFS_MAGIC, unix.OVERLAYFS_SUPER_MAGIC}

// deniesWrites reports whether it is certain that none of users can write to the root directory.
// The group's write bit counts for everyone: an image can add groups, and the bit is also the mask of an ACL.
func (s sample) deniesWrites(users []int64) bool {
	onlyOwnerWrites := s.root.Mode&0o022 == 0 && slices.Contains(localFileSystems, uint32(s.fs.Type))
	hasRootOrOwner := slices.Contains(users, 0) || slices.Contains(users, int64(s.root.Uid))
	return len(users) > 0 && onlyOwnerWrites && !hasRootOrOwner
}
