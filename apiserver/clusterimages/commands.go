package clusterimages

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
)

// This file is the catalog's part in "troupe image load", "pull" and "rm". Root on a worker node
// is not an administrator of the cluster, so there these commands affect only the node.

// Load imports an archive. On a server its images become cluster images. If that fails, they
// stay on this node, and the warning gives the reason.
func (s *Service) Load(ctx context.Context, archive io.Reader) (images []container.Image, warning string, err error) {
	defer s.config.Loaded()
	var names []string
	// Lock each name of the archive before the store assigns it, and hold all until Load returns. Names must be
	// locked in one step to avoid deadlocks, so each callback releases the earlier names and locks them again.
	unlock := func() {}
	defer func() { unlock() }()
	images, entries, err := s.config.Store.Load(ctx, archive, func(name string) {
		unlock() // no name has changed yet
		// If a rollback or a reference by digest needs the image that loses this name, it stays listed under its
		// digest.
		s.keepReplaced(ctx, imagecatalog.Entry{Name: name, Arch: runtime.GOARCH}, administrator)
		names = append(names, name)
		unlock, _ = s.nameLocks.lock(ctx, names...) // if ctx has ended, the import fails too
	})
	if err != nil {
		return nil, "", err
	}
	var publishErr error
	if s.config.Server {
		if publishErr = s.awaitCurrentReplica(ctx); publishErr == nil {
			s.markAsLoaded(entries)
			publishErr = s.publishAndMark(ctx, entries)
		}
		if publishErr == nil {
			return images, "", nil
		}
	}
	// The catalog was not updated: this is a worker node, or publishing failed. Work out what that means for pods.
	catalog, mark := s.readCatalog()
	unlisted := false       // the catalog lacks one of the names
	var overridden []string // names for which the catalog lists another image
	for _, e := range entries {
		switch listed, ok := catalog.Get(e.Name, e.Arch); {
		case !ok:
			unlisted = true
		case listed.ID != e.ID:
			overridden = append(overridden, e.Name)
		default: // the same image: mark the local copy, so that it is deleted with the cluster image
			if err := s.config.Store.MarkCopy(ctx, imagecatalog.Copy{Entry: e, Mark: mark}); err != nil {
				return nil, "", err
			}
		}
	}
	switch kept := strings.Join(overridden, ", "); {
	case kept != "" && s.config.Server:
		warning = fmt.Sprintf("pods keep using the cluster image %s until you load it again: %v", kept, publishErr)
	case kept != "":
		warning = fmt.Sprintf(`pods keep using the cluster image %s: replace it with "troupe image push" on a server`, kept)
	case unlisted && s.config.Server:
		warning = fmt.Sprintf("the image is available only on node %s: %v", s.config.Node, publishErr)
	case unlisted:
		warning = fmt.Sprintf(`the image is available only on the worker node %s: use "troupe image push" on a server to make it available on every node`, s.config.Node)
	}
	return images, warning, nil
}

// markAsLoaded sets the entries' time and ViaLoad. A pushed image stays one if a load only repairs it.
func (s *Service) markAsLoaded(entries []imagecatalog.Entry) {
	setLoadTime(entries)
	catalog, _ := s.readCatalog()
	for i, e := range entries {
		listed, _ := catalog.Get(e.Name, e.Arch)
		if repairsPush := listed.ID == e.ID && !listed.ViaLoad; repairsPush {
			entries[i].Loaded = listed.Loaded // it must not displace its repository's newest image
		} else {
			entries[i].ViaLoad = true
		}
	}
}

// Withdraw removes cluster images from the catalog, and reports whether there were any. Each node
// then deletes its copy. As in the runtime, a tag selects only itself, and a digest or an ID
// selects every name of the image. The warning is set if the images remain listed; the caller
// should still act on this node's copy.
func (s *Service) Withdraw(ctx context.Context, name string) (removed bool, warning string, err error) {
	full, _ := container.ImageName(name) // an invalid name matches nothing
	hasDigest := strings.Contains(full, "@")
	catalog, _ := s.readCatalog()
	ids := map[digest.Digest]bool{}
	for _, e := range catalog.Images {
		if e.ID.String() == name || (hasDigest && e.Matches(full)) {
			ids[e.ID] = true
		}
	}
	return s.withdraw(ctx, name, func(e imagecatalog.Entry) bool { return e.Name == full || ids[e.ID] })
}

// WithdrawName is Withdraw for only the cluster image that has exactly that name.
func (s *Service) WithdrawName(ctx context.Context, name string) (warning string, err error) {
	full, _ := container.ImageName(name) // an invalid name matches nothing
	_, warning, err = s.withdraw(ctx, name, func(e imagecatalog.Entry) bool { return e.Name == full })
	return warning, err
}

func (s *Service) withdraw(ctx context.Context, name string, matches func(imagecatalog.Entry) bool) (removed bool, warning string, err error) {
	if catalog, _ := s.readCatalog(); !slices.ContainsFunc(catalog.Images, matches) {
		return false, "", nil
	}
	if !s.config.Server {
		return false, fmt.Sprintf(`pods keep using the cluster image %s: remove it with "troupe image rm" on a server`, name), nil
	}
	if err = s.awaitCurrentReplica(ctx); err == nil {
		err = s.updateCatalog(ctx, func(c imagecatalog.Catalog) imagecatalog.Catalog { return c.Without(matches) })
	}
	var status apierrors.APIStatus
	switch {
	case err == nil:
		return true, "", nil
	case ctx.Err() != nil:
		return false, "", err
	case errors.As(err, &status) && status.Status().Code == http.StatusInsufficientStorage: // removing images frees space
		return false, fmt.Sprintf("%s is still listed as a cluster image because the disk is full: repeat the command when there is free space", name), nil
	}
	return false, fmt.Sprintf("%s is still a cluster image, and only node %s was changed; repeat the command later: %v", name, s.config.Node, err), nil
}

// CopiesDeleted reports that a command may have deleted or overwritten copies on this node.
func (s *Service) CopiesDeleted() { s.config.Deleted() }
