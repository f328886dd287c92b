package ctrd

import "sync"

// shimGroups lets the containers of a sandbox share one shim. A group is named after its first container and
// lasts while it has members. A shim exits when its last task is deleted, so no task may be created at the
// same time.
type shimGroups struct {
	mu  sync.Mutex
	all map[string]*group // by sandbox
}

type group struct {
	gate    sync.RWMutex // held exclusively while the shim starts or may exit
	name    string
	members map[string]bool // by container ID; true if it has a task
}

// get returns a sandbox's group, and creates it if needed. The caller must hold g.mu.
func (g *shimGroups) get(sandbox string) *group {
	if g.all == nil {
		g.all = map[string]*group{}
	}
	if g.all[sandbox] == nil {
		g.all[sandbox] = &group{members: map[string]bool{}}
	}
	return g.all[sandbox]
}

// join adds a new container to its sandbox's group and returns the group's name.
func (g *shimGroups) join(sandbox, id string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.get(sandbox)
	if len(s.members) == 0 {
		s.name = id
	}
	if _, ok := s.members[id]; !ok {
		s.members[id] = false
	}
	return s.name
}

// add registers an existing container with its recorded group.
func (g *shimGroups) add(sandbox, name, id string) {
	if sandbox == "" {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.get(sandbox)
	if _, ok := s.members[id]; !ok {
		s.name = name
		s.members[id] = true // wrongly assuming a task only costs a wait
	}
}

func (g *shimGroups) remove(sandbox, id string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if s := g.all[sandbox]; s != nil {
		delete(s.members, id)
	}
}

func (g *shimGroups) forget(sandbox string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.all, sandbox)
}

// lockForCreate waits until a task may be created, and returns the unlock function. The first task starts the
// shim, so it locks exclusively; later tasks are created concurrently.
func (g *shimGroups) lockForCreate(sandbox string) (done func()) {
	g.mu.Lock()
	s := g.get(sandbox)
	shimRunning := false
	for _, hasTask := range s.members {
		shimRunning = shimRunning || hasTask
	}
	g.mu.Unlock()
	if !shimRunning {
		s.gate.Lock()
		return s.gate.Unlock
	}
	s.gate.RLock()
	return s.gate.RUnlock
}

// markHasTask records that a container has a task.
func (g *shimGroups) markHasTask(sandbox, id string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.get(sandbox).members[id] = true
}

// lockForDelete waits until a task may be deleted, and returns the unlock function.
func (g *shimGroups) lockForDelete(sandbox, id string) (done func()) {
	g.mu.Lock()
	s := g.get(sandbox)
	g.mu.Unlock()
	s.gate.Lock()
	return func() {
		g.mu.Lock()
		if _, ok := s.members[id]; ok {
			s.members[id] = false
		}
		g.mu.Unlock()
		s.gate.Unlock()
	}
}
