// Package past serves the change history: the gRPC service of messages/history.proto, and
// reads of objects at a past time. A server with an incomplete history queries the other
// servers and returns the most complete response.
package past

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// Config holds the dependencies of a Server.
type Config struct {
	Store *history.Store // nil on a worker node
	Node  string
	// Others returns clients for the other servers, by node. It can be nil.
	Others func() map[string]messages.HistoryClient
}

// Server implements [messages.HistoryServer].
type Server struct {
	messages.UnimplementedHistoryServer
	config Config
}

// New returns a Server.
func New(c Config) *Server { return &Server{config: c} }

const (
	defaultLimit     = 500             // changes
	maxLimit         = 10_000          // changes
	maxResponseBytes = 8 << 20         // of changes
	partSize         = 1 << 20         // bytes of objects in one message of ReadPast
	peerTimeout      = 3 * time.Second // for another server's first response
	transferTimeout  = 2 * time.Minute // for its result, which can be large
)

// ListChanges implements [messages.HistoryServer].
func (s *Server) ListChanges(ctx context.Context, m *messages.ListChanges) (*messages.ChangeList, error) {
	selection, err := selectionOf(m.GetKey())
	if err != nil {
		return nil, err
	}
	queryPeer := func(ctx context.Context, c messages.HistoryClient) (*messages.ChangeList, coverage, error) {
		request := proto.CloneOf(m)
		// Own restricts a server to its local history, so the peer does not query its peers in turn.
		request.Own = true
		l, err := c.ListChanges(ctx, request)
		return l, coverage{len(l.GetGaps()), l.GetBegins().AsTime()}, err
	}
	if s.config.Store == nil {
		l, _, err := queryPeers(ctx, s, queryPeer)
		return l, err
	}
	q := history.Query{Select: selection, Before: m.GetBefore(), Limit: int(min(cmp.Or(m.GetLimit(), defaultLimit), maxLimit))}
	q.Filter, _ = ctx.Value(filterKey{}).(history.Filter)
	if m.GetSince() != nil {
		q.Since = m.GetSince().AsTime()
	}
	if m.GetUntil() != nil {
		q.Until = m.GetUntil().AsTime()
	}
	local, err := s.config.Store.List(q)
	if err != nil {
		return nil, grpcError(err)
	}
	if !m.GetOwn() && !local.Complete {
		localCoverage := coverage{gaps: len(local.Gaps), begins: local.Begins}
		l, peerCoverage, err := queryPeers(ctx, s, queryPeer)
		if err == nil && peerCoverage.exceeds(localCoverage) {
			return l, nil
		}
	}
	return s.encode(local, m.GetWhole())
}

// ReadPast implements [messages.HistoryServer].
func (s *Server) ReadPast(m *messages.ReadPast, stream grpc.ServerStreamingServer[messages.PastPart]) error {
	selection, err := selectionOf(m.GetKey())
	switch {
	case err != nil:
		return err
	case selection.Resource == "":
		return status.Error(codes.InvalidArgument, "read past state: key.resource is empty: specify a resource type, such as pods")
	case m.GetTime() == nil:
		return status.Error(codes.InvalidArgument, "read past state: time is not set")
	}
	p, err := s.read(stream.Context(), selection, m.GetTime().AsTime(), m.GetOwn())
	if err != nil {
		return err
	}
	part := &messages.PastPart{Gaps: encodeGaps(p.gaps)}
	size := 0
	for _, o := range p.objects {
		part.Objects = append(part.Objects, &messages.PastObject{Key: encodeKey(o.Key), Version: o.Version, Object: o.Value})
		size += len(o.Value)
		if size >= partSize {
			if err := stream.Send(part); err != nil {
				return err
			}
			part, size = &messages.PastPart{}, 0
		}
	}
	return stream.Send(part)
}

// pastState holds objects as of a past time.
type pastState struct {
	objects []*history.Object
	gaps    []history.Gap
}

// read returns the selected objects as of at, from the server with the fewest gaps. If localOnly is set, a server
// reads only its own history.
func (s *Server) read(ctx context.Context, selection history.Select, at time.Time, localOnly bool) (p pastState, err error) {
	err = history.ErrNone // the local result on a worker node
	if s.config.Store != nil {
		p.objects, p.gaps, err = s.config.Store.Past(selection, at)
		if err == nil && (localOnly || len(p.gaps) == 0) {
			return p, nil
		}
		if localOnly {
			return p, grpcError(err)
		}
	}
	fromPeer, peerCoverage, peerErr := queryPeers(ctx, s, func(ctx context.Context, c messages.HistoryClient) (pastState, coverage, error) {
		p, err := receive(c.ReadPast(ctx, &messages.ReadPast{Key: encodeKey(api.Key(selection)), Time: timestamppb.New(at), Own: true}))
		return p, coverage{gaps: len(p.gaps)}, err
	})
	switch {
	case peerErr == nil && (err != nil || peerCoverage.exceeds(coverage{gaps: len(p.gaps)})):
		return fromPeer, nil
	case err != nil && s.config.Store == nil:
		return p, peerErr
	case err != nil:
		return p, grpcError(err)
	}
	return p, nil
}

// receive collects a peer's ReadPast stream. It takes both results of the call that opens the stream.
func receive(parts grpc.ServerStreamingClient[messages.PastPart], err error) (p pastState, _ error) {
	for err == nil {
		var part *messages.PastPart
		if part, err = parts.Recv(); err != nil {
			break
		}
		for _, g := range part.Gaps {
			p.gaps = append(p.gaps, history.Gap{Since: g.GetSince().AsTime(), Until: g.GetUntil().AsTime(), Reason: g.GetReason()})
		}
		for _, o := range part.Objects {
			p.objects = append(p.objects, &history.Object{Key: keyOf(o.GetKey()), Version: o.GetVersion(), Value: o.GetObject()})
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return p, err
}

// coverage describes how complete a server's history is.
type coverage struct {
	gaps   int // the number of periods in which no changes were recorded
	begins time.Time
}

// exceeds reports whether r has fewer gaps than o or, with equally many, begins earlier.
func (r coverage) exceeds(o coverage) bool {
	return r.gaps < o.gaps || r.gaps == o.gaps && r.begins.Before(o.begins)
}

// queryPeers queries the other servers concurrently and returns the response with the best coverage.
func queryPeers[T any](ctx context.Context, s *Server, queryPeer func(context.Context, messages.HistoryClient) (T, coverage, error)) (best T, bestCoverage coverage, err error) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	var queries sync.WaitGroup
	var mu sync.Mutex
	err = status.Error(codes.Unavailable, "only server nodes keep the history, and this worker node knows of none: try again, or send the request to a server node")
	found := false
	var others map[string]messages.HistoryClient
	if s.config.Others != nil {
		others = s.config.Others()
	}
	for node, c := range others {
		queries.Go(func() {
			var response T
			var peerCoverage coverage
			peerErr := ping(ctx, c)
			if peerErr == nil {
				response, peerCoverage, peerErr = queryPeer(ctx, c)
			}
			mu.Lock()
			defer mu.Unlock()
			switch {
			case peerErr == nil && (!found || peerCoverage.exceeds(bestCoverage)):
				best, bestCoverage, found = response, peerCoverage, true
			case peerErr != nil:
				err = status.Errorf(status.Code(peerErr), "server %s: %s", node, status.Convert(peerErr).Message())
			}
		})
	}
	queries.Wait()
	if found {
		err = nil
	}
	return best, bestCoverage, err
}

// ping fails if a server does not respond to a small query in time. Its other errors are left to the real query.
func ping(ctx context.Context, c messages.HistoryClient) error {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	_, err := c.ListChanges(ctx, &messages.ListChanges{Limit: 1, Own: true})
	if status.Code(err) == codes.DeadlineExceeded {
		return err
	}
	return nil
}

// State returns a journal state with only the selected objects as of at, and warnings about gaps. It implements
// [storage.Config.Past].
func (s *Server) State(ctx context.Context, key api.Key, at time.Time) (*journal.State, []string, error) {
	p, err := s.read(ctx, history.Select(key), at, false)
	if err != nil {
		return nil, nil, restError(err)
	}
	// The state serves only this read, so its epoch is arbitrary. Sequence numbers (resource versions) start at 1.
	placed := make([]journal.Placed, len(p.objects))
	seq := uint64(1)
	for i, o := range p.objects {
		object, err := api.Decode(o.Key, o.Value, o.Version)
		if err != nil {
			return nil, nil, apierrors.NewInternalError(err)
		}
		seq = max(seq, o.Version)
		placed[i] = journal.Placed{Change: journal.Change{Key: o.Key, Value: o.Value, Index: api.Indexes(object)}, Seq: max(o.Version, 1)}
	}
	state, err := journal.NewState(api.Decode).Replace(journal.Epoch{Incarnation: 1}, seq, placed)
	if err != nil {
		return nil, nil, apierrors.NewInternalError(err)
	}
	var warnings []string
	for _, g := range p.gaps {
		warnings = append(warnings, fmt.Sprintf("changes between %s and %s were not recorded (%s): objects may be missing or out of date", g.Since.Format(time.RFC3339), g.Until.Format(time.RFC3339), g.Reason))
	}
	return state, warnings, nil
}

// restError converts a gRPC error to an API status error.
func restError(err error) error {
	s := status.Convert(err)
	switch s.Code() {
	case codes.OutOfRange, codes.InvalidArgument:
		return apierrors.NewBadRequest(s.Message())
	case codes.PermissionDenied:
		return apierrors.NewForbidden(schema.GroupResource{}, "", errors.New(s.Message()))
	}
	return apierrors.NewServiceUnavailable(s.Message())
}

// grpcError converts an error of the history store to a gRPC error.
func grpcError(err error) error {
	var early *history.BeforeError
	switch {
	case errors.As(err, &early):
		return status.Error(codes.OutOfRange, err.Error())
	case errors.Is(err, history.ErrNone):
		return status.Error(codes.Unavailable, err.Error())
	}
	return status.Error(codes.Internal, err.Error())
}
