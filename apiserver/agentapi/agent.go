// Package agentapi implements Troupe's agent operations: the gRPC service of
// messages/agent.proto, served on the same socket as the Kubernetes API.
package agentapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/audit"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// maxMessage limits incoming messages: the largest REST body plus overhead.
const maxMessage = 4 << 20

// auditedImage is the audit annotation that names the images of a call.
const auditedImage = "troupe.sh/image"

// Trees are the supervision trees of the agent, as [supervise.Running] shows them.
type Trees interface {
	Actors() []supervise.Status
	Fail(path string) error // makes an actor fail, so that its supervisor restarts it
}

// Deps holds the dependencies of a Server.
type Deps struct {
	Version *messages.Version
	Trees   func() []Trees  // returns the running trees
	Nodes   func() []string // returns the names of all nodes; it can be nil
	Runtime container.Runtime
	Catalog Catalog // nil: all images are local to the node
	// Pull pulls an image and reports progress to step. Concurrent callers share one pull.
	Pull func(ctx context.Context, name string, auth container.Auth, step func(container.Step)) (container.Image, error)
	// Usage returns the resource usage of this node and its pods.
	Usage func(context.Context) (*pod.Usage, error)
	// UsagePast returns the usage history of a local pod, or of the node if the UID is empty.
	UsagePast func(context.Context, types.UID) (*pod.UsagePast, error)
	// Connections returns the rate of new connections to Services, given as namespace/name.
	Connections func(ctx context.Context, services []string) (map[string]netproxy.Rate, error)
	// Spans holds recent trace spans. It can be nil.
	Spans *tracing.Recorder
	// Relay forwards calls to other nodes. It is nil in a single-node cluster.
	Relay *Relay
	// Allow returns an error if the caller is not authorized for a method. If nil, all calls are allowed.
	Allow func(ctx context.Context, method string) error
	Level *slog.LevelVar // of Log; nil: it cannot be changed
	Log   *slog.Logger
}

// Server implements [messages.AgentServer].
type Server struct {
	messages.UnimplementedAgentServer
	messages.UnimplementedUsagesServer
	deps Deps
	grpc *grpc.Server
}

// New returns a Server.
func New(d Deps) *Server {
	s := &Server{deps: d}
	s.grpc = grpc.NewServer(
		grpc.MaxRecvMsgSize(maxMessage),
		grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, h grpc.UnaryHandler) (response any, err error) {
			defer s.recoverPanic(info.FullMethod, &err)
			if err := s.authorize(ctx, authorizedAs(ctx, info.FullMethod)); err != nil {
				return nil, err
			}
			return h(ctx, req)
		}),
		grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, h grpc.StreamHandler) (err error) {
			defer s.recoverPanic(info.FullMethod, &err)
			if err := s.authorize(stream.Context(), info.FullMethod); err != nil {
				return err
			}
			return h(srv, stream)
		}),
	)
	messages.RegisterAgentServer(s.grpc, s)
	messages.RegisterUsagesServer(s.grpc, s)
	return s
}

func (s *Server) authorize(ctx context.Context, method string) error {
	if s.deps.Allow == nil {
		return nil
	}
	if err := s.deps.Allow(ctx, method); err != nil {
		return status.Error(codes.PermissionDenied, err.Error())
	}
	return nil
}

// recoverPanic, when deferred, turns a handler's panic into a gRPC error.
func (s *Server) recoverPanic(method string, err *error) {
	if p := recover(); p != nil {
		s.deps.Log.Error("request handler panicked", "method", method, "error", p, "stack", string(debug.Stack()))
		*err = status.Errorf(codes.Internal, "%s: internal error in the agent; see its log for details", method)
	}
}

// RegisterService implements [grpc.ServiceRegistrar].
func (s *Server) RegisterService(d *grpc.ServiceDesc, impl any) { s.grpc.RegisterService(d, impl) }

// ServeHTTP answers gRPC calls that came in over HTTP/2.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if s.localOrForward(w, r) {
		s.grpc.ServeHTTP(w, r)
	}
}

// GetVersion implements [messages.AgentServer].
func (s *Server) GetVersion(context.Context, *messages.GetVersion) (*messages.Version, error) {
	return s.deps.Version, nil
}

// RestartActor implements [messages.AgentServer].
func (s *Server) RestartActor(ctx context.Context, m *messages.RestartActor) (*messages.ActorRestarted, error) {
	audit.AddAuditAnnotation(ctx, "troupe.sh/actor", m.Path)
	for _, t := range s.deps.Trees() {
		switch err := t.Fail(m.Path); {
		case err == nil:
			return &messages.ActorRestarted{}, nil
		case !errors.Is(err, supervise.ErrUnknown):
			return nil, status.Error(codes.FailedPrecondition, err.Error())
		}
	}
	return nil, status.Errorf(codes.NotFound, "actor %q not found; run \"troupe actors -A\" to list the actors", m.Path)
}

// LoadImage implements [messages.AgentServer].
func (s *Server) LoadImage(stream grpc.ClientStreamingServer[messages.ImagePart, messages.ImageList]) error {
	loaded, warning, err := s.load(stream.Context(), &archiveReader{stream: stream})
	if err != nil {
		return runtimeStatus("load image", err)
	}
	response := withWarning(toImageList(loaded), warning)
	var names []string
	for _, i := range response.Images {
		names = append(names, firstName(i))
	}
	audit.AddAuditAnnotation(stream.Context(), auditedImage, strings.Join(names, " "))
	return stream.SendAndClose(response)
}

// archiveReader reads an image archive from a gRPC stream.
type archiveReader struct {
	stream grpc.ClientStreamingServer[messages.ImagePart, messages.ImageList]
	rest   []byte
}

func (p *archiveReader) Read(b []byte) (int, error) {
	for len(p.rest) == 0 {
		m, err := p.stream.Recv()
		if err != nil {
			return 0, err // io.EOF: the archive is complete
		}
		p.rest = m.Data
	}
	n := copy(b, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}

var _ io.Reader = (*archiveReader)(nil)

// ListImages implements [messages.AgentServer].
func (s *Server) ListImages(ctx context.Context, _ *messages.ListImages) (*messages.ImageList, error) {
	present, err := s.deps.Runtime.Images(ctx)
	if err != nil {
		return nil, runtimeStatus("list images", err)
	}
	return toImageList(present), nil
}

// PullImage implements [messages.AgentServer].
func (s *Server) PullImage(m *messages.PullImage, stream grpc.ServerStreamingServer[messages.PullStep]) error {
	audit.AddAuditAnnotation(stream.Context(), auditedImage, m.Name)
	auth := container.Auth{Username: m.Username, Password: m.Password}
	pulled, err := s.deps.Pull(stream.Context(), m.Name, auth, func(progress container.Step) {
		// A failed send cancels the call's context, and with it the pull.
		_ = stream.Send(&messages.PullStep{
			Layers: int64(progress.Layers), LayersHere: int64(progress.LayersHere), Bytes: progress.Bytes, BytesHere: progress.BytesHere,
		})
	})
	if errors.Is(err, container.ErrNotFound) {
		return status.Errorf(codes.NotFound, "%v", err)
	}
	if err != nil {
		return runtimeStatus(fmt.Sprintf("image %q", m.Name), err)
	}
	// If an image was pushed to the cluster under this name, remove it from the catalog, so that the name refers
	// to the registry's image on every node. A pull that targets one node leaves the catalog alone.
	warning, err := s.withdrawPulledName(stream.Context(), m.Name)
	if err != nil {
		return runtimeStatus(fmt.Sprintf("remove the cluster image %q", m.Name), err)
	}
	list := withWarning(toImageList([]container.Image{pulled}), warning)
	return stream.Send(&messages.PullStep{Image: list.Images[0]}) // the only entry
}

// RemoveImage implements [messages.AgentServer].
func (s *Server) RemoveImage(ctx context.Context, m *messages.RemoveImage) (*messages.ImageRemoved, error) {
	audit.AddAuditAnnotation(ctx, auditedImage, m.Name)
	return s.removeByNameOrPrefix(ctx, m)
}

// SetLogLevel implements [messages.AgentServer].
func (s *Server) SetLogLevel(_ context.Context, m *messages.SetLogLevel) (*messages.LogLevelSet, error) {
	if s.deps.Level == nil {
		return nil, status.Error(codes.Unimplemented, "this agent's log level cannot be changed")
	}
	before, next := s.deps.Level.Level(), s.deps.Level.Level()
	if m.Level != "" {
		if !slices.Contains(levels, m.Level) {
			return nil, status.Errorf(codes.InvalidArgument, "invalid log level %q: use one of %s", m.Level, strings.Join(levels, ", "))
		}
		if err := next.UnmarshalText([]byte(m.Level)); err != nil {
			return nil, err
		}
	}
	if next != before {
		s.deps.Level.Set(min(before, next)) // log the change at the more verbose level
		s.deps.Log.Info("log level changed", "from", before, "to", next)
		s.deps.Level.Set(next)
	}
	return &messages.LogLevelSet{Level: strings.ToLower(next.String()), Before: strings.ToLower(before.String())}, nil
}

var levels = []string{"debug", "info", "warn", "error"}

func toImageList(images []container.Image) *messages.ImageList {
	l := &messages.ImageList{}
	for _, i := range images {
		l.Images = append(l.Images, &messages.Image{Id: i.ID, Names: i.Names, Digests: i.Digests, Size: i.Size})
	}
	slices.SortFunc(l.Images, func(a, b *messages.Image) int { return strings.Compare(firstName(a), firstName(b)) })
	return l
}

func firstName(i *messages.Image) string {
	if len(i.Names) > 0 {
		return i.Names[0]
	}
	return i.Id
}

// runtimeStatus converts a container runtime error to a gRPC status.
func runtimeStatus(what string, err error) error {
	code := codes.Internal
	switch {
	case errors.Is(err, container.ErrNotFound):
		return status.Errorf(codes.NotFound, "%s: not found; run \"troupe image ls\" to list the images", what)
	case errors.Is(err, container.ErrBusy), errors.Is(err, container.ErrGone), errors.Is(err, container.ErrUnreachable):
		code = codes.FailedPrecondition
	case errors.Is(err, container.ErrInvalid):
		code = codes.InvalidArgument
	case errors.Is(err, container.ErrDenied):
		code = codes.PermissionDenied
	case errors.Is(err, context.Canceled):
		code = codes.Canceled
	}
	return status.Errorf(code, "%s: %v", what, err)
}
