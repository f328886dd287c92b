package agentapi

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container"
)

// idPrefix needs six digits, so that the name of a missing image, such as "db", removes no other.
var idPrefix = regexp.MustCompile(`^(?:sha256:)?([0-9a-f]{6,63})$`)

// removeByNameOrPrefix removes the named image, or else the only one on this node whose ID starts with that name.
func (s *Server) removeByNameOrPrefix(ctx context.Context, m *messages.RemoveImage) (*messages.ImageRemoved, error) {
	removed, byNameErr := s.removeImage(ctx, m)
	match := idPrefix.FindStringSubmatch(m.Name)
	if status.Code(byNameErr) != codes.NotFound || match == nil {
		return removed, byNameErr
	}
	images, err := s.deps.Runtime.Images(ctx)
	if err != nil {
		return nil, runtimeStatus("list images", err)
	}
	prefix := "sha256:" + match[1]
	images = slices.DeleteFunc(images, func(i container.Image) bool { return !strings.HasPrefix(i.ID, prefix) })
	switch len(images) {
	case 0:
		return nil, byNameErr
	case 1:
		return s.removeImage(ctx, &messages.RemoveImage{Name: images[0].ID, NodeOnly: m.NodeOnly})
	}
	return nil, status.Errorf(codes.InvalidArgument, "the IDs of %d images start with %s: specify more digits", len(images), m.Name)
}
