package ctrd

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/moby/sys/userns"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/idmap"
)

// This file adapts containers to an agent that itself runs in a user namespace, as in an
// unprivileged LXC container.

// checkMapped returns an error if the agent's user namespace lacks an ID of u.
func checkMapped(u specs.User) error {
	err := idmap.CheckUser(int64(u.UID))
	for _, group := range u.AdditionalGids { // which include u.GID
		err = cmp.Or(err, idmap.CheckGroup(int64(group)))
	}
	if err != nil {
		return fmt.Errorf("%w: %w", container.ErrInvalid, err)
	}
	return nil
}

// lockedOptions returns the options that a read-only bind mount of source must repeat. runc 1.1
// would clear them, which the kernel forbids for a mount from outside the user namespace.
func lockedOptions(source string) (options []string) {
	var stat unix.Statfs_t
	if !userns.RunningInUserNS() || unix.Statfs(source, &stat) != nil {
		return nil
	}
	for option, flag := range map[string]int64{"nodev": unix.ST_NODEV, "noexec": unix.ST_NOEXEC, "nosuid": unix.ST_NOSUID} {
		if stat.Flags&flag != 0 {
			options = append(options, option)
		}
	}
	slices.Sort(options)
	return options
}
