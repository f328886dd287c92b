package fake

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Offer is an image in the simulated registry, from which Pull downloads.
type Offer struct {
	Version   string // changing it gives the same name a different image
	Behaviour Behaviour
	Size      int64          // 0: 1 MiB
	Auth      container.Auth // required credentials; zero for a public image
	Takes     time.Duration  // duration of the download
}

// Offer publishes an image, creating its registry if needed, and returns the image's ID.
func (r *Runtime) Offer(name string, o Offer) string {
	fullName, err := container.ImageName(name)
	if err != nil {
		panic(err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	o.Size = cmp.Or(o.Size, 1<<20)
	r.offers[fullName] = o
	r.registries[host(fullName)] = true
	r.behaviours[name] = o.Behaviour
	r.behaviours[fullName] = o.Behaviour
	r.behaviours[o.id(fullName)] = o.Behaviour
	return o.id(fullName)
}

func host(fullName string) string {
	h, _, _ := strings.Cut(fullName, "/")
	return h
}

func (o Offer) id(fullName string) string {
	return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(fullName+" "+o.Version)))
}

// Withdraw takes an image out of the registry.
func (r *Runtime) Withdraw(name string) {
	fullName, _ := container.ImageName(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.offers, fullName)
}

// SetRegistry sets whether registries are reachable.
func (r *Runtime) SetRegistry(reachable bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unreachable = !reachable
}

// SetDisk sets the result of ImageDisk.
func (r *Runtime) SetDisk(d container.Disk) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.disk = d
}

// ImageDisk implements [container.Runtime].
func (r *Runtime) ImageDisk(context.Context) (container.Disk, error) {
	errAfterEffect, err := r.beginCall("ImageDisk")
	defer r.unlockAndDeliver()
	return r.disk, cmp.Or(err, errAfterEffect)
}

// Pull implements [container.Runtime].
func (r *Runtime) Pull(ctx context.Context, name string, auth container.Auth, p *container.Progress) (container.Image, error) {
	fullName, err := container.ImageName(name)
	if err != nil {
		return container.Image{}, err
	}
	// beginCall locks r and returns any fault that a test has injected: err instead of the pull, or errAfterEffect
	// once the image is stored.
	errAfterEffect, err := r.beginCall("Pull")
	offered, ok := r.offers[fullName]
	id := offered.id(fullName)
	if !ok { // by digest
		for n, offer := range r.offers {
			if digestReference(n, offer.id(n)) == fullName {
				offered = offer
				ok = true
				id = offer.id(n)
			}
		}
	}
	switch {
	case err != nil: // an injected fault takes precedence
	case ctx.Err() != nil:
		err = fmt.Errorf("pull %s: %w", fullName, ctx.Err())
	case r.unreachable || !r.registries[host(fullName)]:
		err = fmt.Errorf("pull %s: %w", fullName, container.ErrUnreachable)
	case offered.Auth != (container.Auth{}) && offered.Auth != auth:
		err = fmt.Errorf("pull %s: %w", fullName, container.ErrDenied)
	case !ok:
		err = fmt.Errorf("pull %s: %w", fullName, container.ErrNotFound)
	}
	_, stored := r.findImage(id)
	r.unlockAndDeliver()
	if err != nil {
		return container.Image{}, err
	}
	p.Expect(id, offered.Size, stored)
	// Simulate the download in four steps, so that tests can observe progress.
	for n := int64(1); n <= 4 && !stored && offered.Takes > 0; n++ {
		if err := r.wait(ctx, offered.Takes/4); err != nil {
			return container.Image{}, fmt.Errorf("pull %s: %w", fullName, err)
		}
		p.Here(id, offered.Size*n/4)
	}
	r.mu.Lock()
	defer r.unlockAndDeliver()
	if r.disconnected {
		return container.Image{}, fmt.Errorf("pull %s: %w", fullName, container.ErrGone)
	}
	p.Here(id, offered.Size)
	r.nameImage(fullName, id, offered.Size, []string{auth.Fingerprint()})
	i, _ := r.findImage(id)
	return i, errAfterEffect
}

// wait lets time pass, unless ctx ends.
func (r *Runtime) wait(ctx context.Context, d time.Duration) error {
	passed := make(chan struct{})
	cancel := r.clock.AfterFunc(d, func() { close(passed) })
	defer cancel()
	select {
	case <-passed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// PullAndRepair implements [container.Runtime]. The fake's images are never damaged.
func (r *Runtime) PullAndRepair(ctx context.Context, name string, auth container.Auth, p *container.Progress) (container.Image, error) {
	return r.Pull(ctx, name, auth, p)
}
