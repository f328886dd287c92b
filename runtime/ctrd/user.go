package ctrd

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/moby/sys/user"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/runtime/container"
)

// resolveUser resolves the user and groups against the image's /etc/passwd and /etc/group.
func resolveUser(sec container.Security, imageUser string, passwd, group []byte) (specs.User, error) {
	lookUp := func(name string) (*user.ExecUser, error) {
		return user.GetExecUser(name, nil, bytes.NewReader(passwd), bytes.NewReader(group))
	}
	fullName := cmp.Or(sec.User, imageUser)
	name, _, hasGroup := strings.Cut(fullName, ":")
	if sec.User != "" { // as in Docker, a group in it must exist, and replaces the account's groups
		name, hasGroup = fullName, false
	}
	account, err := lookUp(name)
	if err != nil {
		return specs.User{}, fmt.Errorf("user %q: %w: %w", fullName, err, container.ErrInvalid)
	}
	// The image's passwd file can have any number. A large one wraps around, and -1 would leave the user unchanged.
	if uid := uint32(account.Uid); sec.RunAsNonRoot && (uid == 0 || uid == math.MaxUint32) {
		return specs.User{}, catalog.RunsAsRoot.Wrap(fmt.Errorf("runAsNonRoot is set and the container would run as user 0: %w", container.ErrInvalid))
	}
	u := specs.User{UID: uint32(account.Uid), GID: uint32(account.Gid)}
	var gids []uint32
	if sec.RunAsGroup != nil {
		u.GID = uint32(*sec.RunAsGroup)
	} else if hasGroup {
		// Docker uses the group of USER NAME:GROUP. kubelet ignores it, even if it does not exist, and uses the
		// account's. The container gets both, but not root's group as a supplementary one.
		if u.GID != 0 {
			gids = append(gids, u.GID)
		}
		if named, err := lookUp(fullName); err == nil {
			u.GID = uint32(named.Gid)
		} else if !errors.Is(err, user.ErrNoGroupEntries) {
			return specs.User{}, fmt.Errorf("user %q: %w: %w", fullName, err, container.ErrInvalid)
		}
	}
	gids = append(gids, u.GID)
	for _, g := range account.Sgids {
		gids = append(gids, uint32(g))
	}
	for _, g := range sec.Groups {
		gids = append(gids, uint32(g))
	}
	slices.Sort(gids)
	u.AdditionalGids = slices.Compact(gids)
	return u, nil
}
