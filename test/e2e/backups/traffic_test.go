//go:build integration && long

package backups

import (
	"net/http"
	"strings"
	"sync"
)

const (
	formatBlob   = "kopia.repository"  // each operation begins by reading it
	scheduleBlob = "kopia.maintenance" // only the maintenance writes it
)

// traffic attributes a store's requests to backups and maintenance. For a directory, a request is an opened file.
type traffic struct {
	mu         sync.Mutex
	operations map[string][]*operation // by repository
	trap       *trap
}

type operation struct {
	requests          int64
	maintenanceWrites int // from the first write of the schedule on
}

// trap holds up one write or deletion in the maintenance of the volume's repository.
type trap struct {
	write            int
	reached, release chan struct{}
}

// observe counts a request for the blob PATH/NAME.
func (t *traffic) observe(name, method string) {
	for _, path := range repositories {
		blob, found := strings.CutPrefix(name, path+"/")
		if !found {
			continue
		}
		if trap := t.count(path, blob, method); trap != nil {
			close(trap.reached)
			<-trap.release
		}
	}
}

func (t *traffic) count(path, blob, method string) (sprung *trap) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.operations == nil {
		t.operations = map[string][]*operation{}
	}
	if len(t.operations[path]) == 0 || blob == formatBlob && method == http.MethodGet {
		t.operations[path] = append(t.operations[path], &operation{})
	}
	current := t.operations[path][len(t.operations[path])-1]
	current.requests++
	isWrite := method == http.MethodPut || method == http.MethodDelete
	if isWrite && (blob == scheduleBlob || current.maintenanceWrites > 0) {
		current.maintenanceWrites++
	}
	if t.trap != nil && path == volumePath && current.maintenanceWrites == t.trap.write {
		sprung, t.trap = t.trap, nil
	}
	return sprung
}

// takeRequests returns a repository's requests since the last call.
func (t *traffic) takeRequests(path string) (ofBackups, ofMaintenance int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, o := range t.operations[path] {
		if o.maintenanceWrites > 0 {
			ofMaintenance += o.requests
		} else {
			ofBackups += o.requests
		}
	}
	delete(t.operations, path)
	return ofBackups, ofMaintenance
}

// setTrap holds up the nth write of the next maintenance.
func (t *traffic) setTrap(n int) *trap {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.operations)
	t.trap = &trap{write: n, reached: make(chan struct{}), release: make(chan struct{})}
	return t.trap
}
