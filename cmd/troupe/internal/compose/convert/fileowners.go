package convert

import (
	"cmp"
	"io/fs"
	"path"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/localfiles"
)

// A copied file belongs to root, and all users can read it. It gets another owner only if the Compose file requests
// that, because the owner on this host may be nobody that the container knows.

func isPrivate(info fs.FileInfo) bool { return info.Mode()&readable != readable }

// setFileOwner translates the uid, gid and mode of a secret or config. source is its file, or "".
func (s *service) setFileOwner(key string, use types.FileReferenceConfig, source string) {
	owner := dockercompat.FileOwner{Volume: uniqueName(path.Join("/", use.Target)), Mode: readable}
	var info fs.FileInfo
	if source != "" {
		info, _ = s.options.Files.Stat(source) // mountLocalFile reports the error
	}
	hasFile := info != nil
	if use.Mode != nil {
		owner.Mode = int32(*use.Mode & 0o777)
	} else if hasFile && info.Mode()&0o111 != 0 {
		owner.Mode = executable
	}
	switch {
	case use.UID != "" || use.GID != "":
		uid, gid := numericID(cmp.Or(use.UID, "0")), numericID(cmp.Or(use.GID, "0"))
		if uid == nil || gid == nil {
			s.warnf(key, "uid and gid are ignored, so all users of the container can read %s; specify them as numbers", use.Target)
			return
		}
		owner.UID, owner.GID = int32(*uid), int32(*gid)
		if use.Mode == nil && hasFile && isPrivate(info) {
			s.warnf(key, "all users of the container can read %s, unlike its source; to restrict it, add {mode: %04o}", use.Target, info.Mode().Perm())
		}
	case !hasFile || !isPrivate(info):
		return
	case use.Mode == nil:
		uid, gid := localfiles.Owner(info)
		s.warnf(key, `all users of the container can read %s, unlike its source; to restrict it, add {uid: "%d", gid: "%d", mode: %04o}, or to accept this, {mode: 0444}`,
			use.Target, uid, gid, info.Mode().Perm())
		return
	case owner.Mode&readable == readable:
		return
	default: // as in Docker, which mounts the file itself
		uid, gid := localfiles.Owner(info)
		owner.UID, owner.GID = int32(uid), int32(gid)
	}
	s.result.FileOwners = append(s.result.FileOwners, owner.String())
}

// warnOfPrivateFile is for a bind mount whose file is copied.
func (s *service) warnOfPrivateFile(m mount, info fs.FileInfo) {
	if isPrivate(info) {
		s.warnf("volumes", "all users of the container can read the copy of %s; to restrict that, make it a secret with uid and mode", s.displayPath(m.Source))
	}
}
