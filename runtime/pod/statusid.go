package pod

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/types"
)

const (
	hexIDLength   = 64
	attemptDigits = 8
)

// HexID returns the 64 hexadecimal digits that identify a container in its pod's status, its cgroup and
// /var/log/containers, where log shippers accept no other form. id is a [ContainerID]. The last
// digits are the attempt, so that [RuntimeID] needs no table.
func HexID(id string) string {
	attemptText := id[strings.LastIndexByte(id, '.')+1:] // id is UID.NAME.ATTEMPT
	attempt, _ := strconv.ParseUint(attemptText, 10, 32)
	sum := sha256.Sum256([]byte(id))
	const hashBytes = (hexIDLength - attemptDigits) / 2 // two digits each
	return fmt.Sprintf("%x%0*x", sum[:hashBytes], attemptDigits, attempt)
}

// RuntimeID returns the [ContainerID] for the containerID in the status of a pod's container.
// That is a [HexID], or the ContainerID itself if an earlier release created the container.
func RuntimeID(uid types.UID, name, statusID string) string {
	if _, id, ok := strings.Cut(statusID, "://"); ok {
		statusID = id
	}
	if len(statusID) != hexIDLength {
		return statusID
	}
	attempt, err := strconv.ParseUint(statusID[hexIDLength-attemptDigits:], 16, 32)
	if id := ContainerID(uid, name, uint32(attempt)); err == nil && HexID(id) == statusID {
		return id
	}
	return statusID
}
