// Package idmap checks user and group IDs against the user namespace in which the agent runs.
// The kernel reports an unmapped ID only as "invalid argument".
package idmap

import (
	"fmt"
	"slices"

	"github.com/moby/sys/user"
	"github.com/moby/sys/userns"
)

// CheckUser returns an error if the user ID is not mapped.
func CheckUser(id int64) error { return check("user", id, user.CurrentProcessUIDMap) }

// CheckGroup returns an error if the group ID is not mapped.
func CheckGroup(id int64) error { return check("group", id, user.CurrentProcessGIDMap) }

func check(kind string, id int64, read func() ([]user.IDMap, error)) error {
	if !userns.RunningInUserNS() {
		return nil
	}
	ranges, err := read()
	if err != nil {
		return fmt.Errorf("read the agent's %s ID map: %w", kind, err)
	}
	if slices.ContainsFunc(ranges, func(r user.IDMap) bool { return r.ID <= id && id < r.ID+r.Count }) {
		return nil
	}
	return fmt.Errorf("%s ID %d is not mapped in the node's user namespace: set a lower ID in the securityContext, or extend the ID map of the node's container", kind, id)
}
