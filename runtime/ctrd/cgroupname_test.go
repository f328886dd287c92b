//go:build integration

package ctrd_test

import (
	"errors"
	"path"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

// Earlier releases created containers without a StatusID.
// The StatusID is the container's ID in the pod's status, and names its cgroup. After an upgrade, a resize, the usage
// and the removal must still find a cgroup with the old name.
func TestAContainerKeepsTheCgroupThatItWasCreatedWith(t *testing.T) {
	// The node (ctrd_test.go) runs real containers, and m.restart simulates an agent restart. The container's ID,
	// p1.main.0, is SANDBOX.NAME.ATTEMPT, and the old cgroup name ends with its last two parts.
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	statusID := strings.Repeat("5a", 32)
	for createdWith, name := range map[string]string{"": "container.main.0", statusID: statusID} {
		group := path.Join(cgroup.Path(m.config.CgroupParent, "Burstable", "p1"), name)
		s := m.spec("p1", "p1.main.0", "sleep 1000")
		s.StatusID = createdWith
		if err := m.Create(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		m.restart(t, func(*ctrd.Config) {})
		s.StatusID = statusID
		m.start(t, s) // repeats Create
		if c, err := m.Container(t.Context(), s.ID); err != nil || !cgroup.Holds(group, int(c.PID)) {
			t.Fatalf("process %d is not in %s: %v", c.PID, group, err)
		}
		s.Resources.Memory = 64 << 20
		updateErr := m.Update(t.Context(), s.ID, s.Resources, "resized")
		usage, err := m.Usage(t.Context())
		if err := errors.Join(updateErr, err); err != nil || len(usage) != 1 || usage[0].Limits.Memory != s.Resources.Memory {
			t.Errorf("%s: usage %+v, %v; want the new memory limit", name, usage, err)
		}
		if err := m.Remove(t.Context(), s.ID); err != nil || cgroup.Exists(group) {
			t.Errorf("%s remains after Remove: %v", group, err)
		}
	}
}
