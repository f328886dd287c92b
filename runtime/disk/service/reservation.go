package service

import (
	"context"

	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/troupe-sh/troupe/messages"
)

// ReserveDisk implements [messages.DisksServer].
func (s *Server) ReserveDisk(_ context.Context, m *messages.Disk) (*emptypb.Empty, error) {
	return &emptypb.Empty{}, toStatus(s.config.Store.Reserve(m.Id))
}
