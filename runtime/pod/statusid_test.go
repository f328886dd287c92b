package pod_test

import (
	"math"
	"regexp"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// The runtime's container ID is built from the pod's UID, the name and the attempt. The status has 64 hex digits
// instead, because log shippers accept no other form. Earlier releases put the runtime ID there, so both must resolve.
func TestStatusIDsLeadBackToTheRuntimeID(t *testing.T) {
	const uid = "0e389b0b-5c96-44e3-ab56-db2a92f9d1e8"
	hex, seen := regexp.MustCompile(`^[0-9a-f]{64}$`), map[string]bool{}
	for length := 1; length <= 63; length++ { // some of the runtime IDs have 64 characters too
		name := strings.Repeat("c", length)
		for _, attempt := range []uint32{0, 1, 255, math.MaxUint32} {
			id := pod.ContainerID(uid, name, attempt)
			digits := pod.HexID(id)
			if !hex.MatchString(digits) || seen[digits] {
				t.Fatalf("%s has the ID %s, which is malformed or not unique", id, digits)
			}
			seen[digits] = true
			for _, statusID := range []string{pod.FullID(digits), pod.FullID(id)} {
				if got := pod.RuntimeID(uid, name, statusID); got != id {
					t.Errorf("RuntimeID(%s) = %s, want %s", statusID, got, id)
				}
			}
			// FullID adds "containerd://". For another container's ID, RuntimeID only removes that prefix.
			if got := pod.RuntimeID(uid, "other", pod.FullID(digits)); got != digits {
				t.Errorf("the ID of %s resolves to %s for another container", id, got)
			}
		}
	}
}
