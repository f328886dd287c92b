package cni

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/troupe-sh/troupe/internal/backoff"
)

// An attempt to attach a sandbox is abandoned when the sandbox no longer uses it. If its CNI DEL failed, the
// plugins may still hold addresses, so this file retries the DEL with backoff.

const (
	retryMin = 15 * time.Second
	retryMax = time.Hour

	// maxRetries limits the DELs after a failed ADD, because a configuration that a plugin rejects for
	// ADD is usually rejected for DEL too. After a successful ADD there is no limit.
	maxRetries = 12

	detachAllTimeout = time.Minute
	detachAllWorkers = 8
)

// retryDelay is zero before the first retry, and then doubles.
func retryDelay(retries int) time.Duration {
	if retries == 0 {
		return 0
	}
	return backoff.Delay(retries, retryMin, retryMax)
}

// RetryAbandoned starts the DELs of abandoned attempts that are due, and does not wait for them.
func (p *Plugins) RetryAbandoned() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, retryAt := range p.retries {
		if p.backgroundCtx.Err() != nil || time.Now().Before(retryAt) {
			continue
		}
		p.retries[id] = time.Now().Add(retryMax) // prevents a second retry until record.save sets the real time
		p.background.Go(func() {
			err := p.withRecord(p.backgroundCtx, id, func(r *record) error { return r.retry(p.backgroundCtx) })
			if err != nil && p.backgroundCtx.Err() == nil {
				p.config.Log.Warn("failed to detach a pod from a CNI network; retrying in the background", "record", p.dir(id), "error", err)
			}
		})
	}
}

// retry calls DEL for the abandoned attempts.
func (r *record) retry(ctx context.Context) (errs error) {
	for _, a := range r.attempts {
		if !a.Abandoned {
			continue
		}
		err := r.caller(a).delete(ctx)
		switch {
		case err == nil:
		case !a.Complete && a.Retries >= maxRetries:
			r.plugins.config.Log.Error("giving up the cleanup after a failed CNI ADD; the plugin may keep an address allocated", "pod", a.podName(), "container_id", a.ContainerID, "error", err)
			a.Networks = nil // makes save drop the attempt
		default:
			a.Retries++
			errs = errors.Join(errs, fmt.Errorf("pod %s: %w", a.podName(), err))
		}
	}
	return errors.Join(errs, r.save())
}

// Unreleased is the error of [DetachAll] if DELs have failed. It has the cause for each pod, by NAMESPACE/NAME.
type Unreleased map[string]error

// Error implements error.
func (u Unreleased) Error() string { return fmt.Sprintf("DEL failed for %d pods", len(u)) }

// DetachAll calls DEL for every attempt in the data directory of a stopped agent, and unmounts the namespaces
// that the plugins saw. Attempts whose DEL fails stay recorded for the next agent.
func DetachAll(ctx context.Context, dataDir string, log *slog.Logger) error {
	p, err := Open(Config{DataDir: dataDir, Log: log})
	if err != nil {
		return err
	}
	defer p.Close()
	ids, err := p.recordedSandboxes()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, detachAllTimeout)
	defer cancel()
	var group errgroup.Group
	var mu sync.Mutex
	failed := Unreleased{}
	group.SetLimit(detachAllWorkers)
	for _, id := range ids {
		group.Go(func() error {
			return p.withRecord(ctx, id, func(r *record) error {
				if len(r.attempts) == 0 {
					return nil
				}
				pod := r.attempts[0].podName() // all attempts belong to the same pod
				earlierErr := r.retry(ctx)
				delErr, err := r.abandon(ctx)
				if cause := cmp.Or(delErr, earlierErr); cause != nil {
					mu.Lock()
					defer mu.Unlock()
					failed[pod] = cause
				}
				return err
			})
		})
	}
	err = group.Wait()
	if len(failed) > 0 {
		return errors.Join(failed, err)
	}
	return err
}
