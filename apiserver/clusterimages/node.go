package clusterimages

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
)

// This file and sync.go do the I/O for the actors node/images and node/imagecopies. This one downloads cluster
// images from other nodes, and decides which local copies garbage collection must keep.

const (
	groupSize = 32 // worker nodes that are queried concurrently

	// A node refuses to serve an image until its own replica lists it, which can take a moment.
	lagAttempts = 3
)

var errCollected = errors.New("garbage collection has deleted its last copy")

// Fetch downloads and unpacks an image for a pod.
func (s *Service) Fetch(ctx context.Context, e imagecatalog.Entry, p *container.Progress) (container.Image, error) {
	err := s.download(ctx, e, func(groups []layers.Nodes, name func() error) error {
		return s.config.Store.FetchCopy(ctx, e, groups, p, name)
	})
	if errors.Is(err, layers.ErrNoCopy) {
		if e.Collected {
			err = errCollected
		}
		err = fmt.Errorf(`%s is a cluster image, but %w: push it again with "troupe image push", or remove it with "troupe image rm" to use the registry`, e.Name, err)
	}
	if err != nil {
		return container.Image{}, err
	}
	return s.config.Store.Unpack(ctx, e.Name)
}

// Replicate downloads an image without unpacking it. It never causes disk pressure, because any tenant's push leads
// to it.
func (s *Service) Replicate(ctx context.Context, e imagecatalog.Entry) error {
	return s.download(ctx, e, func(groups []layers.Nodes, name func() error) error {
		return s.config.Store.ReplicateCopy(ctx, e, groups, name)
	})
}

func (s *Service) download(ctx context.Context, e imagecatalog.Entry, fetch func(groups []layers.Nodes, name func() error) error) error {
	groups := s.peerGroups()
	for attempt := 1; ; attempt++ {
		err := fetch(groups, func() error {
			return s.ifListed(ctx, e, func(mark string) error { return s.config.Store.NameCopy(ctx, imagecatalog.Copy{Entry: e, Mark: mark}) })
		})
		if !errors.Is(err, layers.ErrNoCopy) {
			return err
		}
		replicasMayLag := time.Since(time.Unix(e.Loaded, 0)) <= time.Minute
		if attempt == lagAttempts || !replicasMayLag {
			// Give up. If a concurrent load has replaced the image, report that instead of err.
			return s.ifListed(ctx, e, func(string) error { return err })
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(retryAfter):
		}
	}
}

// ifListed locks e's name and calls f with the catalog's mark (see [Service.readCatalog]), unless the catalog has
// replaced or dropped e.
func (s *Service) ifListed(ctx context.Context, e imagecatalog.Entry, f func(mark string) error) error {
	unlock, err := s.nameLocks.lock(ctx, e.Name)
	if err != nil {
		return err
	}
	defer unlock()
	catalog, mark := s.readCatalog()
	if listed, _ := catalog.Get(e.Name, e.Arch); listed.Manifest != e.Manifest || listed.Index != e.Index {
		return fmt.Errorf("the cluster image %s was replaced during the download: %w", e.Name, container.ErrBusy)
	}
	return f(mark)
}

// peerGroups returns all other nodes. The servers come first, because they store every image.
func (s *Service) peerGroups() []layers.Nodes {
	groups := []layers.Nodes{s.config.Servers(), {}}
	for node, transport := range s.config.Workers() {
		if len(groups[len(groups)-1]) == groupSize {
			groups = append(groups, layers.Nodes{})
		}
		groups[len(groups)-1][node] = transport
	}
	return groups
}

// Protected returns the IDs of the images that garbage collection must keep. A server keeps the
// pushed and loaded images that are needed (see neededFunc), and all of them while its replica may be
// stale. A worker node keeps them unless a server confirms that it has a copy or that they are not
// needed.
func (s *Service) Protected(ctx context.Context) (map[string]bool, error) {
	copies, err := s.config.Store.Copies(ctx)
	if err != nil || len(copies) == 0 {
		return nil, err
	}
	entries := entriesOf(copies)
	switch {
	case !s.config.Server:
		entries = s.withoutExpendable(ctx, entries)
	case s.singleNode() || s.awaitCurrentReplica(ctx) == nil: // a single node cannot verify while its disk is full
		unused, err := s.unusedFunc()
		if err != nil {
			return nil, err
		}
		entries = slices.DeleteFunc(entries, unused)
	}
	ids := map[string]bool{}
	for _, e := range entries {
		ids[e.ID.String()] = true
	}
	return ids, nil
}

func entriesOf(copies []imagecatalog.Copy) (entries []imagecatalog.Entry) {
	for _, c := range copies {
		entries = append(entries, c.Entry)
	}
	return entries
}

// neededFunc returns a function that reports whether the cluster must keep an entry of c: a workload refers to it, or
// it is the newest pushed image of its repository.
func (s *Service) neededFunc(c imagecatalog.Catalog) (func(imagecatalog.Entry) bool, error) {
	inUse, err := s.inUseFunc()
	isNewest := c.Newest()
	return func(e imagecatalog.Entry) bool { return isNewest(e) || inUse(e) }, err
}

// unusedFunc returns a function that reports whether a copy can be collected: its image is not needed, or
// its name was pushed again.
func (s *Service) unusedFunc() (func(imagecatalog.Entry) bool, error) {
	catalog, _ := s.readCatalog()
	isNewest := catalog.Newest()
	inUse, err := s.inUseFunc()
	return func(e imagecatalog.Entry) bool {
		listed, ok := catalog.Get(e.Name, e.Arch)
		if ok && listed.ID != e.ID {
			return true
		}
		neededAsListed := ok && (isNewest(listed) || inUse(listed))
		return !neededAsListed && !inUse(e)
	}, err
}

// withoutExpendable drops the entries that any server stores or reports as unused.
func (s *Service) withoutExpendable(ctx context.Context, entries []imagecatalog.Entry) []imagecatalog.Entry {
	for node, transport := range s.config.Servers() {
		if len(entries) == 0 {
			break
		}
		statuses, err := requestStatus(ctx, node, transport, statusRequest{Images: entries, Usage: true})
		if err != nil {
			continue // the images stay
		}
		var needed []imagecatalog.Entry
		for i, e := range entries {
			if !statuses[i].Stored && !statuses[i].Unused {
				needed = append(needed, e)
			}
		}
		entries = needed
	}
	return entries
}

// Needed returns those of the entries that every server must store.
func (s *Service) Needed(entries []imagecatalog.Entry) ([]imagecatalog.Entry, error) {
	catalog, _ := s.readCatalog()
	needed, err := s.neededFunc(catalog)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(entries), func(e imagecatalog.Entry) bool { return !needed(e) }), nil
}

// KeptUnused returns the images that this node keeps only as the newest of their repositories, largest first.
func (s *Service) KeptUnused(ctx context.Context) ([]imagecatalog.Entry, error) {
	catalog, _ := s.readCatalog()
	isNewest := catalog.Newest()
	newest := catalog.Without(func(e imagecatalog.Entry) bool { return !isNewest(e) }).Images
	if !s.config.Server || len(newest) == 0 {
		return nil, nil
	}
	copies, err := s.config.Store.Copies(ctx, newest...)
	if err != nil {
		return nil, err
	}
	inUse, err := s.inUseFunc()
	if err != nil {
		return nil, err
	}
	stored := imagecatalog.Catalog{}.With(entriesOf(copies)...)
	kept := slices.DeleteFunc(newest, func(e imagecatalog.Entry) bool {
		local, _ := stored.Get(e.Name, e.Arch)
		return local.ID != e.ID || inUse(e)
	})
	slices.SortStableFunc(kept, func(a, b imagecatalog.Entry) int { return cmp.Compare(b.Size, a.Size) })
	return kept, nil
}
