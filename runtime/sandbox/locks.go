package sandbox

import "sync"

// locks has one mutex for each sandbox ID. A CNI plugin that hangs holds that of its sandbox, so callers that
// serve all sandboxes use tryLock.
type locks struct {
	mu   sync.Mutex
	held map[string]chan struct{} // closed on unlock
}

func (l *locks) lock(id string) (unlock func()) {
	for {
		unlock, released := l.tryLock(id)
		if unlock != nil {
			return unlock
		}
		<-released
	}
}

// tryLock returns either the function that unlocks, or a channel that is closed when the holder does.
func (l *locks) tryLock(id string) (unlock func(), released <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if held, ok := l.held[id]; ok {
		return nil, held
	}
	if l.held == nil {
		l.held = map[string]chan struct{}{}
	}
	own := make(chan struct{})
	l.held[id] = own
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.held, id)
		close(own)
	}, nil
}
