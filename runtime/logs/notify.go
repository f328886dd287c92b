package logs

import (
	"path/filepath"
	"sync"

	"github.com/fsnotify/fsnotify"
)

// changes serves all followers of this process. By default, Linux allows root only 128 inotify instances, so with
// one per follower, a single client could take them all from the host.
var changes = notifier{followers: map[string]map[chan struct{}]bool{}}

// notifier wakes the followers of a directory when a file in it changes.
type notifier struct {
	watcherMu sync.Mutex        // taken before mu; separate, because the watcher's methods can wait for dispatch
	watcher   *fsnotify.Watcher // nil without followers

	mu        sync.Mutex
	followers map[string]map[chan struct{}]bool // by directory
}

// subscribe returns a channel that receives a value after changes in dir, until cancel is called.
func (n *notifier) subscribe(dir string) (changed <-chan struct{}, cancel func(), err error) {
	n.watcherMu.Lock()
	defer n.watcherMu.Unlock()
	if n.watcher == nil {
		if n.watcher, err = fsnotify.NewWatcher(); err != nil {
			return nil, nil, err
		}
		go n.dispatch(n.watcher)
	}
	follower := make(chan struct{}, 1)
	n.mu.Lock()
	if n.followers[dir] == nil {
		n.followers[dir] = map[chan struct{}]bool{}
	}
	n.followers[dir][follower] = true
	n.mu.Unlock()
	if err := n.watcher.Add(dir); err != nil { // for each follower, because dir may have been re-created
		n.unsubscribe(dir, follower)
		return nil, nil, err
	}
	return follower, func() {
		n.watcherMu.Lock()
		defer n.watcherMu.Unlock()
		n.unsubscribe(dir, follower)
	}, nil
}

// unsubscribe requires n.watcherMu.
func (n *notifier) unsubscribe(dir string, follower chan struct{}) {
	n.mu.Lock()
	delete(n.followers[dir], follower)
	lastOfDir := len(n.followers[dir]) == 0
	if lastOfDir {
		delete(n.followers, dir)
	}
	lastOfAll := len(n.followers) == 0
	n.mu.Unlock()
	switch {
	case lastOfAll:
		_ = n.watcher.Close()
		n.watcher = nil
	case lastOfDir:
		_ = n.watcher.Remove(dir) // fails if dir was deleted
	}
}

// dispatch runs until w is closed.
func (n *notifier) dispatch(w *fsnotify.Watcher) {
	for {
		select {
		case event, open := <-w.Events:
			if !open {
				return
			}
			n.mu.Lock()
			wake(n.followers[filepath.Dir(event.Name)])
			wake(n.followers[event.Name]) // the directory itself has changed
			n.mu.Unlock()
		case <-w.Errors: // events may have been lost
			n.mu.Lock()
			for _, followers := range n.followers {
				wake(followers)
			}
			n.mu.Unlock()
		}
	}
}

func wake(followers map[chan struct{}]bool) {
	for follower := range followers {
		select {
		case follower <- struct{}{}:
		default: // a notification is already pending
		}
	}
}
