package service

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
)

// The node that has a repository's directory needs no key. A server does the work, and reaches the files with a ticket.

// errNoRepository has the code NotFound.
var errNoRepository = status.Error(codes.NotFound, "the directory holds no backups")

// pathOf returns the path of r below its location. Clients that predate the field specify only the place.
func pathOf(r *messages.Repository) string {
	place := r.GetFolder() + r.GetBucket().GetPrefix() // only one is set
	return cmp.Or(r.GetPath(), strings.Trim(strings.TrimPrefix(place, r.GetRoot().GetPath()), "/"))
}

// isElsewhere reports whether r is a directory on another node.
func (s *Server) isElsewhere(r *messages.Repository) bool {
	node := r.GetRoot().GetNode()
	return r.GetFolder() != "" && node != "" && node != s.config.Node
}

// reachExisting returns how this node reaches r, which must exist. An error is a gRPC status, and has the code NotFound
// for a directory without a repository.
func (s *Server) reachExisting(ctx context.Context, r *messages.Repository, use messages.TicketUse) (*messages.Repository, error) {
	switch {
	case s.isElsewhere(r):
		return s.withTicket(ctx, r, use)
	case r.GetFolder() != "":
		return r, checkExists(r.GetFolder(), r.GetRoot())
	}
	return r, nil
}

// checkExists returns a gRPC status unless dir holds a repository.
func checkExists(dir string, root *messages.RepositoryRoot) error {
	if _, err := os.Stat(filepath.Join(dir, formatFile)); !errors.Is(err, fs.ErrNotExist) {
		return nil // reading it reports any other error
	}
	return cmp.Or(toStatus(checkMounted(dir, root)), errNoRepository)
}

// withTicket returns r with a ticket from the node that has its directory. An error is a gRPC status.
func (s *Server) withTicket(ctx context.Context, r *messages.Repository, use messages.TicketUse) (*messages.Repository, error) {
	var ticket *messages.Ticket
	err := s.config.Disks(r.Root.Node, func(c messages.DisksClient) (err error) {
		ticket, err = c.CreateTicket(ctx, &messages.CreateTicket{
			Holder: s.config.Node, To: &messages.CreateTicket_Folder{Folder: r.GetFolder()}, Root: r.Root, Use: use,
		})
		return err
	})
	if failure, isStatus := status.FromError(err); !isStatus || failure.Code() == codes.Unavailable {
		return nil, status.Errorf(codes.Unavailable, "node %s, which has the directory, is unavailable: %s", r.Root.Node, failure.Message())
	}
	if err != nil {
		return nil, err
	}
	reached := proto.CloneOf(r)
	reached.Path = pathOf(r)
	reached.Place = &messages.Repository_Ticket{Ticket: ticket}
	return reached, nil
}

// serveDirectory returns the handler of a ticket for a directory, and completes the ticket. An error is a gRPC status.
func serveDirectory(m *messages.CreateTicket, ticket *messages.Ticket) (_ http.Handler, err error) {
	dir, verb := m.GetFolder(), order.BackUp
	switch m.Use {
	case messages.TicketUse_TICKET_USE_READ:
		err = checkExists(dir, m.Root)
	case messages.TicketUse_TICKET_USE_MAINTAIN:
		verb = order.Maintain
		if err = checkExists(dir, m.Root); err == nil {
			removeLeftovers(dir)
		}
	case messages.TicketUse_TICKET_USE_VERIFY, messages.TicketUse_TICKET_USE_VERIFY_READ_ONLY:
		ticket.Repositories, err = checkLocation(dir, m.Root, m.Use)
		dir = m.GetRoot().GetPath()
	}
	if err != nil {
		return nil, err
	}
	ticket.Use = m.Use
	h, err := webdavHandler(dir, m.Root, ticketPath+ticket.Secret, verb)
	return h, toStatus(err)
}

// ConvertRepository implements [messages.DisksServer].
func (s *Server) ConvertRepository(ctx context.Context, m *messages.ConvertRepository) (*messages.RepositoryConverted, error) {
	use := messages.TicketUse_TICKET_USE_MAINTAIN // which also works on a disk that is too full for backups
	if m.ReadOnly {
		use = messages.TicketUse_TICKET_USE_READ
	}
	r, err := s.reachExisting(ctx, m.Repository, use)
	if status.Code(err) == codes.NotFound {
		return &messages.RepositoryConverted{}, nil
	}
	if err != nil {
		return nil, err
	}
	report, err := s.runBackupProcess(ctx, r, order.Order{Verb: order.Convert, ReadOnly: m.ReadOnly}, nil)
	return &messages.RepositoryConverted{Format: report.Format}, toStatus(err)
}
