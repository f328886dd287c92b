//go:build integration && long

package backups

import (
	"net/http"
	"regexp"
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
	requests      int64
	isMaintenance bool
	matched       int // steps of the trap
}

// trap holds up one request to the volume's repository.
type trap struct {
	// steps are patterns for "METHOD BLOB" that one operation must match in this order. The last is held up.
	steps            []string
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
	current.isMaintenance = current.isMaintenance || blob == scheduleBlob && method == http.MethodPut
	request := method + " " + strings.ReplaceAll(blob, "/", "")
	if t.trap != nil && path == volumePath && regexp.MustCompile(t.trap.steps[current.matched]).MatchString(request) {
		if current.matched++; current.matched == len(t.trap.steps) {
			sprung, t.trap = t.trap, nil
		}
	}
	return sprung
}

// takeRequests returns a repository's requests since the last call.
func (t *traffic) takeRequests(path string) (ofBackups, ofMaintenance int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, o := range t.operations[path] {
		if o.isMaintenance {
			ofMaintenance += o.requests
		} else {
			ofBackups += o.requests
		}
	}
	delete(t.operations, path)
	return ofBackups, ofMaintenance
}

func (t *traffic) setTrap(steps ...string) *trap {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.operations)
	t.trap = &trap{steps: steps, reached: make(chan struct{}), release: make(chan struct{})}
	return t.trap
}
