package devices

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/container"
)

// ledger records which container has which devices. It is stored on disk, because containers outlive the agent.
type ledger struct {
	file   string
	grants map[string][]grant // by resource
}

// grant is one container's allocation of one resource.
type grant struct {
	Sandbox   string   `json:"sandbox"`
	Container string   `json:"container"`
	Init      bool     `json:"init,omitempty"` // later containers of the pod can reuse the devices
	Devices   []string `json:"devices"`
}

func (g grant) belongsTo(s container.Spec) bool {
	return g.Sandbox == s.Sandbox && g.Container == s.Name
}

func openLedger(file string) (*ledger, error) {
	var grants map[string][]grant
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &grants)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the device allocations in %s: %w: remove the file, then delete the pods that use devices", file, err)
	}
	l := &ledger{file: file, grants: map[string][]grant{}}
	maps.Copy(l.grants, grants)
	return l, nil
}

// set replaces the grants of a resource. Nothing changes if they cannot be saved.
func (l *ledger) set(resource string, grants []grant) error {
	next := maps.Clone(l.grants)
	next[resource] = grants
	text, err := json.Marshal(next)
	if err == nil {
		err = atomicfile.WriteSync(l.file, text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("save the device allocations: %w", err)
	}
	l.grants = next
	return nil
}

func (l *ledger) addResource(resource string) error {
	if _, known := l.grants[resource]; known {
		return nil
	}
	return l.set(resource, nil)
}

// available returns the healthy devices that a container can use. reusable are already assigned to it or to its
// pod's init containers; free are unassigned.
func (l *ledger) available(resource string, s container.Spec, healthy map[string]bool) (reusable, free []string) {
	var own, fromInit []string
	taken := map[string]bool{}
	for _, g := range l.grants[resource] {
		switch {
		case g.belongsTo(s):
			own = g.Devices
		case g.Sandbox == s.Sandbox && g.Init:
			fromInit = append(fromInit, g.Devices...)
		default:
			for _, id := range g.Devices {
				taken[id] = true
			}
		}
	}
	reusable = slices.DeleteFunc(slices.Clone(own), func(id string) bool { return !healthy[id] })
	for _, id := range slices.Sorted(maps.Keys(healthy)) {
		switch {
		case !healthy[id] || taken[id] || slices.Contains(own, id): // unavailable, or already in reusable
		case slices.Contains(fromInit, id):
			reusable = append(reusable, id)
		default:
			free = append(free, id)
		}
	}
	return reusable, free
}

func (l *ledger) grant(resource string, s container.Spec, ids []string) error {
	others := slices.DeleteFunc(slices.Clone(l.grants[resource]), func(g grant) bool { return g.belongsTo(s) })
	return l.set(resource, append(others, grant{s.Sandbox, s.Name, s.Init, ids}))
}

func (l *ledger) release(sandbox string) error {
	for resource, all := range l.grants {
		if rest := slices.DeleteFunc(slices.Clone(all), func(g grant) bool { return g.Sandbox == sandbox }); len(rest) < len(all) {
			if err := l.set(resource, rest); err != nil {
				return err
			}
		}
	}
	return nil
}
