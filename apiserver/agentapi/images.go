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

// Catalog records cluster images. apiserver/clusterimages implements it and documents the methods.
type Catalog interface {
	Load(ctx context.Context, archive io.Reader) (images []container.Image, warning string, err error)
	Withdraw(ctx context.Context, name string) (removed bool, warning string, err error)
	WithdrawName(ctx context.Context, name string) (warning string, err error)
	CopiesDeleted()
}

func (s *Server) load(ctx context.Context, archive io.Reader) (images []container.Image, warning string, err error) {
	if s.d.Catalog != nil {
		return s.d.Catalog.Load(ctx, archive)
	}
	images, err = s.d.Runtime.Import(ctx, archive)
	return images, "", err
}

// namesNode reports whether the client chose the node, as with --node. Such a pull or removal
// affects only that node.
func namesNode(ctx context.Context) bool {
	return cmp.Or(metadata.ValueFromIncomingContext(ctx, nodeHeader)...) != ""
}

// pulled makes a name that was pulled refer to the registry's image on every node.
func (s *Server) pulled(ctx context.Context, name string) (warning string, err error) {
	if s.d.Catalog == nil {
		return "", nil
	}
	defer s.d.Catalog.CopiesDeleted()
	if namesNode(ctx) {
		return "", nil
	}
	return s.d.Catalog.WithdrawName(ctx, name)
}

func (s *Server) removeImage(ctx context.Context, m *messages.RemoveImage) (*messages.ImageRemoved, error) {
	result, withdrawn := &messages.ImageRemoved{}, false
	if s.d.Catalog != nil {
		defer s.d.Catalog.CopiesDeleted()
	}
	if s.d.Catalog != nil && !m.NodeOnly && !namesNode(ctx) {
		var err error
		if withdrawn, result.Warning, err = s.d.Catalog.Withdraw(ctx, m.Name); err != nil {
			return nil, runtimeStatus(fmt.Sprintf("remove the cluster image %q (add --node to remove only one node's copy)", m.Name), err)
		}
	}
	switch err := s.d.Runtime.RemoveImage(ctx, m.Name); {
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
