package pod

import (
	"fmt"
	"hash/fnv"
	"strings"

	"k8s.io/apimachinery/pkg/types"
)

// maxIDLength is containerd's limit.
const maxIDLength = 76

// ContainerID returns a container's ID in the runtime. It is deterministic, so a container that was created before
// a crash is found afterwards.
func ContainerID(uid types.UID, name string, attempt uint32) string {
	id := fmt.Sprintf("%s.%s.%d", uid, name, attempt)
	if len(id) <= maxIDLength && !strings.Contains(id, "--") {
		return id
	}
	// containerd rejects long IDs and consecutive separators, so hash the name.
	h := fnv.New64a()
	h.Write([]byte(name))
	return fmt.Sprintf("%s.%016x.%d", uid, h.Sum64(), attempt)
}

// UIDOf returns the pod UID in a container or sandbox ID.
func UIDOf(id string) types.UID {
	uid, _, _ := strings.Cut(id, ".")
	return types.UID(uid)
}
