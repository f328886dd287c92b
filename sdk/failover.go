package sdk

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/troupe-sh/troupe/messages"
)

// This file decides whether a failed gRPC call is repeated on another server. That depends on how far
// the call got, and on whether it changes anything.

// callStage is how far a failed call got.
type callStage int

const (
	notSent callStage = iota
	noResponse
	rejected    // the server responded with the error
	interrupted // a stream failed after the server had accepted it
)

// nodeServices concern a single node, so another server cannot give a better response.
var nodeServices = []string{
	messages.Agent_ServiceDesc.ServiceName, messages.Disks_ServiceDesc.ServiceName,
	messages.Usages_ServiceDesc.ServiceName, messages.Upgrades_ServiceDesc.ServiceName,
}

// callFailure is a call that ended with the code Unavailable or DeadlineExceeded.
type callFailure struct {
	status *status.Status
	method string // "/package.Service/Method"
	stage  callStage
}

func (f *callFailure) Error() string              { return f.status.String() }
func (f *callFailure) GRPCStatus() *status.Status { return f.status }

// service returns the full name of the method's service, such as "troupe.v1.Agent".
func (f *callFailure) service() string { return path.Base(path.Dir(f.method)) }

// isQuery reports whether the method's .proto file declares that it has no side effects.
func (f *callFailure) isQuery() bool {
	name := protoreflect.FullName(f.service() + "." + path.Base(f.method))
	method, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
	if err != nil {
		return false
	}
	options, _ := method.Options().(*descriptorpb.MethodOptions)
	return options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
}

// blamesServer reports whether later calls should prefer another server.
func (f *callFailure) blamesServer() bool {
	nodeLevel := slices.Contains(nodeServices, f.service())
	if f.status.Code() == codes.DeadlineExceeded {
		// A slow node or a long stream can exceed a deadline even if the server is healthy.
		return f.stage == notSent || !nodeLevel && f.stage != interrupted
	}
	return !nodeLevel || f.stage == notSent || f.stage == noResponse
}

// repeatable reports whether it is both safe and useful to repeat the call on another server.
func (f *callFailure) repeatable() bool {
	rejectedByObjectAPI := len(f.status.Details()) > 0 // it attaches a Kubernetes Status
	safe := f.stage == notSent || f.isQuery() || rejectedByObjectAPI
	return safe && f.status.Code() == codes.Unavailable && f.blamesServer()
}

// observe classifies the result of a call to a server, and switches to the next server if that one is at fault.
func (p *serverPool) observe(index int, method string, stage callStage, err error) error {
	s := status.Convert(err)
	if s.Code() != codes.Unavailable && s.Code() != codes.DeadlineExceeded {
		return err
	}
	f := &callFailure{s, method, stage}
	if f.blamesServer() {
		p.failOverFrom(index)
	}
	return f
}

// withFailover repeats call while it fails repeatably, at most once per server. If no attempt
// could be sent, the error has every cause and is not repeatable, so calls can be nested.
func (p *serverPool) withFailover(call func() error) (err error) {
	var unsent []string
	for range p.servers {
		err = call()
		f, ok := errors.AsType[*callFailure](err)
		if !ok || !f.repeatable() {
			return err
		}
		if f.stage == notSent {
			unsent = append(unsent, f.status.Message())
		}
	}
	if len(unsent) == len(p.servers) {
		return status.Error(codes.Unavailable, strings.Join(slices.Compact(unsent), "; "))
	}
	return err
}

// Invoke implements [grpc.ClientConnInterface].
func (p *serverPool) Invoke(ctx context.Context, method string, request, reply any, o ...grpc.CallOption) error {
	return p.request(ctx, method, func(ctx context.Context) error {
		var sentTo peer.Peer
		var header, trailer metadata.MD
		index := p.pick(ctx)
		err := p.servers[index].Invoke(ctx, method, request, reply, append(o, grpc.Peer(&sentTo), grpc.Header(&header), grpc.Trailer(&trailer))...)
		stage := notSent
		if len(header)+len(trailer) > 0 {
			stage = rejected
		} else if sentTo.Addr != nil {
			stage = noResponse
		}
		return p.observe(index, method, stage, err)
	})
}

// request repeats attempt on other servers and during an election, as far as that is safe.
func (p *serverPool) request(ctx context.Context, method string, attempt func(context.Context) error) error {
	send := func(ctx context.Context) error { return p.withFailover(func() error { return attempt(ctx) }) }
	return p.withLeaderWait(ctx, func() error {
		if p.intercept == nil {
			return send(ctx)
		}
		return p.intercept(ctx, method, send)
	})
}

// NewStream implements [grpc.ClientConnInterface]. Once a stream is open, only the caller can repeat it.
func (p *serverPool) NewStream(ctx context.Context, d *grpc.StreamDesc, method string, o ...grpc.CallOption) (grpc.ClientStream, error) {
	s := &observedStream{pool: p, method: method}
	err := p.withFailover(func() (err error) {
		s.index = p.pick(ctx)
		s.ClientStream, err = p.servers[s.index].NewStream(ctx, d, method, o...)
		return p.observe(s.index, method, notSent, err)
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// observedStream passes the error that ends a stream to [serverPool.observe].
type observedStream struct {
	grpc.ClientStream
	pool     *serverPool
	index    int // of the stream's server in pool.servers
	method   string
	received bool // at least one message has arrived
}

// RecvMsg implements [grpc.ClientStream].
func (s *observedStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err == nil {
		s.received = true
		return nil
	}
	header, _ := s.Header() // empty after an error
	stage := noResponse
	// The agent confirms a watch with watchingHeader, so a watch counts as accepted even before its first event.
	if s.received || len(header.Get(watchingHeader)) > 0 {
		stage = interrupted
	} else if len(header)+len(s.Trailer()) > 0 {
		stage = rejected
	}
	return s.pool.observe(s.index, s.method, stage, err)
}
