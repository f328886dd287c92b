package clusterimages

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/internal/usage"
)

// maxPushes limits a tenant's concurrent pushes to a server, each of which holds a decompression window.
const maxPushes = 4

var errShareUsed = fmt.Errorf("your repositories have reached their share of the cluster's %d image names, which is half of what other repositories leave: "+
	`reuse a tag, wait until an unused image is an hour old, or ask an administrator to run "troupe image rm"`, imagecatalog.MaxObjects)

// publisher is the party that adds names to the catalog.
type publisher struct {
	owns       scope
	restricted bool // to a share of the catalog
}

// administrator also publishes loaded and restored images.
var administrator = publisher{owns: func(imagecatalog.Entry) bool { return true }}

// shareCheck returns a function that reports whether p can turn before into a catalog that differs only in p's own
// names. A publisher that already exceeds its share keeps its names, and can replace them.
func (p publisher) shareCheck(before imagecatalog.Catalog) func(imagecatalog.Catalog) bool {
	if !p.restricted {
		return func(imagecatalog.Catalog) bool { return true }
	}
	others := len(before.Without(p.owns).Images)
	return func(after imagecatalog.Catalog) bool {
		grows := len(after.Images) > len(before.Images)
		total := len(after.Images) - 1 // before the last new name
		return !grows || usage.Limit[int]{Pool: imagecatalog.MaxObjects}.Allows(1, total-others, total)
	}
}

// withEntries adds entries to c. If c or the publisher's share is full, it drops the publisher's old entries that no
// workload refers to, except each repository's newest. If the workloads cannot be read, nothing is dropped. With an
// error, it returns c.
func (s *Service) withEntries(c imagecatalog.Catalog, entries []imagecatalog.Entry, by publisher) (imagecatalog.Catalog, error) {
	withinShare := by.shareCheck(c)
	fits := func(c imagecatalog.Catalog) bool { return c.Fits() && withinShare(c) }
	after := c.With(entries...)
	if fits(after) {
		return after, nil
	}
	needed, err := s.neededFunc(after)
	after = after.Trimmed(fits, func(e imagecatalog.Entry) bool {
		usageKnown := err == nil
		ownAndOld := time.Since(time.Unix(e.Loaded, 0)) > keptWhenFull && by.owns(e)
		return usageKnown && ownAndOld && !needed(e)
	})
	switch {
	case len(after.Images) > len(c.Images) && !after.Fits():
		return c, imagecatalog.ErrFull
	case !withinShare(after):
		return c, errShareUsed
	}
	return after, nil
}

// beginPush waits until the user's tenant has fewer than maxPushes in progress.
func (s *Service) beginPush(ctx context.Context, user Permissions) (end func(), err error) {
	if user.Unrestricted() {
		return func() {}, nil
	}
	if err := s.pushes.Acquire(ctx, user.Tenant(), 1, usage.Limit[int]{PerOwner: maxPushes}); err != nil {
		return nil, status.FromContextError(err).Err()
	}
	return func() { s.pushes.Release(user.Tenant(), 1) }, nil
}
