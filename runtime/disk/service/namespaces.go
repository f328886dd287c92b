package service

import (
	"context"
	"strings"
	"sync"
)

// namespaceLocks lets each namespace run one backup at a time. Tenants control their schedules
// and hooks, so without it one of them could occupy every backup slot of a node.
type namespaceLocks struct {
	mu    sync.Mutex
	locks map[string]*namespaceLock
}

type namespaceLock struct {
	held  chan struct{} // waiters are served in order
	users int           // the holder and the waiters
}

// lock waits until namespace is free or ctx ends.
func (l *namespaceLocks) lock(ctx context.Context, namespace string) (unlock func(), err error) {
	held := l.addUser(namespace, 1)
	select {
	case held <- struct{}{}:
		return func() {
			<-held
			l.addUser(namespace, -1)
		}, nil
	case <-ctx.Done():
		l.addUser(namespace, -1)
		return nil, ctx.Err()
	}
}

// addUser changes the number of a lock's users and returns its channel. A lock exists only while
// it has users.
func (l *namespaceLocks) addUser(namespace string, n int) chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.locks == nil {
		l.locks = map[string]*namespaceLock{}
	}
	if l.locks[namespace] == nil {
		l.locks[namespace] = &namespaceLock{held: make(chan struct{}, 1)}
	}
	lock := l.locks[namespace]
	lock.users += n
	if lock.users == 0 {
		delete(l.locks, namespace)
	}
	return lock.held
}

// namespaceOf returns the namespace of a disk's PVC, or "" if there is no such disk.
func (s *Server) namespaceOf(id string) string {
	for _, r := range s.config.Store.List() {
		if r.ID == id {
			namespace, _, _ := strings.Cut(r.Claim, "/")
			return namespace
		}
	}
	return ""
}
