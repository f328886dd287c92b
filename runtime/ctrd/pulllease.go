package ctrd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"

	"github.com/troupe-sh/troupe/runtime/container"
)

const (
	blobLeaseTTL = 24 * time.Hour   // how long the blobs of a crashed agent's pull are kept
	retryWindow  = 15 * time.Minute // how long those of an interrupted pull are kept; longer than a pod's back-off
)

// leasePull returns a context with the containerd lease that protects a pull's layers from garbage collection. The
// lease is named after the image and the credentials, so the next attempt inherits it. Call end with the pull's result.
func (r *Runtime) leasePull(ctx context.Context, fullName string, auth container.Auth) (_ context.Context, end func(error), err error) {
	lease := fmt.Sprintf("troupe-pull-%x", sha256.Sum256([]byte(fullName+" "+auth.Fingerprint())))
	unlock, err := r.pullLocks.lock(ctx, lease) // a cancelled attempt may be about to remove the lease
	if err != nil {
		return nil, nil, err
	}
	_, err = r.client.LeasesService().Create(ctx, leases.WithID(lease), leases.WithExpiration(blobLeaseTTL))
	if err != nil && !errdefs.IsAlreadyExists(fromGRPC(err)) {
		unlock()
		return nil, nil, translateError(err)
	}
	if removal, ok := r.keptLeases.LoadAndDelete(lease); ok {
		removal.(*time.Timer).Stop()
	}
	remove := func() {
		r.keptLeases.Delete(lease)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
		defer cancel()
		if err := r.client.LeasesService().Delete(ctx, leases.Lease{ID: lease}); err != nil && !errdefs.IsNotFound(fromGRPC(err)) {
			r.config.Log.Warn("cannot remove the containerd lease of an image pull", "image", fullName, "error", err)
		}
	}
	return leases.WithLease(ctx, lease), func(result error) {
		defer unlock()
		if errors.Is(result, container.ErrUnreachable) && r.hasSpareDisk(ctx) {
			r.keptLeases.Store(lease, time.AfterFunc(retryWindow, remove))
		} else {
			remove()
		}
	}, nil
}

// hasSpareDisk reports whether the node can keep an unfinished pull without evicting pods.
func (r *Runtime) hasSpareDisk(ctx context.Context) bool {
	guard, err := r.newDiskGuard(ctx, pressureReserve)
	return err == nil && guard(0) == nil
}

// stopLeaseTimers leaves the kept leases to the next agent.
func (r *Runtime) stopLeaseTimers() {
	for _, removal := range r.keptLeases.Range {
		removal.(*time.Timer).Stop()
	}
}
