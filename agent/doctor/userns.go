package doctor

import (
	"context"
	"errors"
	"slices"
	"strings"
)

const userNamespaceCheck = "userns"

// userNamespace warns of a host that is itself an unprivileged container.
func userNamespace(_ context.Context, e *examination) Finding {
	switch uids, err := e.ReadFile("/proc/self/uid_map"); {
	case errors.Is(err, ErrNotFound), slices.Equal(strings.Fields(uids), []string{"0", "0", "4294967295"}): // the identity mapping of the initial namespace
		return ok("the host is not in a user namespace")
	case err != nil:
		return unknown(err)
	}
	return warn("the host is in a user namespace, such as an unprivileged LXC container: volumes are plain directories, and their sizes are not enforced",
		"run the node in a virtual machine, or monitor the free space of its disk")
}
