package agentapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc/metadata"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Catalog records the cluster images: pushed or loaded images that nodes get from each other instead of from a
// registry. apiserver/clusterimages implements it.
type Catalog interface {
	// Load imports an archive and, on a server, adds its images to the catalog.
	Load(ctx context.Context, archive io.Reader) (images []container.Image, warning string, err error)
	// Withdraw removes the images that a tag, digest or ID selects from the catalog.
	Withdraw(ctx context.Context, name string) (removed bool, warning string, err error)
	// WithdrawName removes only the image with exactly that name.
	WithdrawName(ctx context.Context, name string) (warning string, err error)
	// CopiesDeleted reports that this node's copies may have been deleted or overwritten.
	CopiesDeleted()
}

func (s *Server) load(ctx context.Context, archive io.Reader) (images []container.Image, warning string, err error) {
	if s.deps.Catalog != nil {
		return s.deps.Catalog.Load(ctx, archive)
	}
	images, err = s.deps.Runtime.Import(ctx, archive)
	return images, "", err
}

// targetsOneNode reports whether the client chose the node, as with --node. Such a pull or removal
// affects only that node.
func targetsOneNode(ctx context.Context) bool {
	node := cmp.Or(metadata.ValueFromIncomingContext(ctx, nodeHeader)...) // the first non-empty value
	return node != ""
}

// withdrawPulledName removes a pulled name from the catalog, so that it refers to the registry's image on every node.
func (s *Server) withdrawPulledName(ctx context.Context, name string) (warning string, err error) {
	if s.deps.Catalog == nil {
		return "", nil
	}
	defer s.deps.Catalog.CopiesDeleted()
	if targetsOneNode(ctx) {
		return "", nil
	}
	return s.deps.Catalog.WithdrawName(ctx, name)
}

// removeImage removes an image from this node and, unless the request is for one node only, from the catalog.
func (s *Server) removeImage(ctx context.Context, m *messages.RemoveImage) (*messages.ImageRemoved, error) {
	result, withdrawn := &messages.ImageRemoved{}, false
	if s.deps.Catalog != nil {
		defer s.deps.Catalog.CopiesDeleted()
	}
	if s.deps.Catalog != nil && !m.NodeOnly && !targetsOneNode(ctx) {
		var err error
		if withdrawn, result.Warning, err = s.deps.Catalog.Withdraw(ctx, m.Name); err != nil {
			return nil, runtimeStatus(fmt.Sprintf("remove the cluster image %q (add --node to remove only one node's copy)", m.Name), err)
		}
	}
	switch err := s.deps.Runtime.RemoveImage(ctx, m.Name); {
	case err == nil, withdrawn && errors.Is(err, container.ErrNotFound):
		return result, nil
	case errors.Is(err, container.ErrNotFound), errors.Is(err, container.ErrInvalid):
		return nil, runtimeStatus(fmt.Sprintf("image %q", m.Name), err)
	default:
		return nil, runtimeStatus(fmt.Sprintf("remove image %q", m.Name), err)
	}
}

// withWarning attaches a warning to the first image of l.
func withWarning(l *messages.ImageList, warning string) *messages.ImageList {
	if warning != "" && len(l.Images) > 0 {
		l.Images[0].Warning = &warning
	}
	return l
}
