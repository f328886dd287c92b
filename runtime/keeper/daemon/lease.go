package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/internal/cgroupkill"
	"github.com/troupe-sh/troupe/runtime/keeper"
)

const (
	// killEvery is how often containers are killed while there is no lease. An agent that was paused may still
	// start one.
	killEvery = 50 * time.Millisecond
	// checkEvery bounds how late expiry is noticed after the host was suspended, which stops timers but not the
	// lease's clock.
	checkEvery = time.Second
)

// lease tracks the node's lease: the leader's time-limited permission to run at-most-once pods. Their containers
// are killed when it expires, because the leader may then start the pods on another node.
type lease struct {
	file keeper.LeaseFile
	log  *slog.Logger
	wake chan struct{}

	saving sync.Mutex // held by extend, which must not block enforce while it writes

	mu           sync.Mutex
	expiry       int64             // in keeper.BootClock time
	cgroupByID   map[string]string // control groups, by container ID
	expiryLogged bool              // the expiry was logged
}

// openLease loads an earlier keeper's lease, unless the host has rebooted since.
func openLease(runDir string, log *slog.Logger) (*lease, error) {
	file, expiry, err := keeper.OpenLeaseFile(runDir)
	if err != nil {
		return nil, err
	}
	return &lease{file: file, expiry: expiry, log: log, wake: make(chan struct{}, 1), cgroupByID: map[string]string{}}, nil
}

// extend persists the new expiry before applying it, so that the next keeper does not kill containers early.
func (l *lease) extend(until int64) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	if until <= l.expiry {
		return nil
	}
	if err := l.file.Save(until); err != nil {
		return fmt.Errorf("save the node's lease: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.expiryLogged {
		l.log.Info("the node has a lease again")
	}
	l.expiry, l.expiryLogged = until, false
	l.notify()
	return nil
}

// notify wakes enforce.
func (l *lease) notify() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// register registers a container if it needs the lease.
func (l *lease) register(spec keeper.Log) {
	if spec.Lease == "" {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cgroupByID[spec.ContainerID] = spec.Lease
	l.notify()
}

func (l *lease) unregister(id string) (wasRegistered bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, wasRegistered = l.cgroupByID[id]
	delete(l.cgroupByID, id)
	return wasRegistered
}

// checkStart returns an error if a container must not start now.
func (l *lease) checkStart(id string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.cgroupByID[id]; !ok {
		return fmt.Errorf("container %s is not registered as requiring the node's lease", id)
	}
	left, err := l.remaining()
	if err == nil && left <= 0 {
		err = errors.New("this node has no lease: its heartbeats have not reached the leader recently, so the pod may be running on another node; the container starts when heartbeats resume")
	}
	return err
}

// remaining returns the time until expiry. The caller holds l.mu.
func (l *lease) remaining() (time.Duration, error) {
	now, err := keeper.BootClock()
	return time.Duration(l.expiry - now), err
}

// enforce kills the registered containers whenever the lease is expired.
func (l *lease) enforce(ctx context.Context) {
	for {
		wait := l.killIfExpired()
		select {
		case <-ctx.Done():
			return
		case <-l.wake:
		case <-time.After(wait):
		}
	}
}

// killIfExpired kills the containers if the lease has expired, and returns the time until the next check.
func (l *lease) killIfExpired() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.cgroupByID) == 0 {
		return time.Hour // register wakes enforce earlier
	}
	left, err := l.remaining()
	if err != nil {
		l.log.Error("cannot read the lease clock; killing the containers that require the node's lease", "error", err)
		left = 0 // treat the lease as expired
	}
	if left > 0 {
		return min(left, checkEvery)
	}
	if !l.expiryLogged {
		l.expiryLogged = true
		l.log.Warn("the node's lease expired; killing the containers that require it", "containers", len(l.cgroupByID))
	}
	for id, group := range l.cgroupByID {
		if err := cgroupkill.All(group); err != nil {
			l.log.Error("cannot kill a container", "container", id, "error", err)
		}
	}
	return killEvery
}
