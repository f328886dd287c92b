package sdk

import (
	"context"
	"net/http"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// impersonatedPrefix precedes the method of a call with impersonation headers. An agent that
// would ignore the headers does not know such a method, so it refuses the call instead of
// running it with the caller's own permissions.
const impersonatedPrefix = "/impersonated"

// impersonation holds Kubernetes' Impersonate-* headers.
type impersonation http.Header

func (i impersonation) attach(ctx context.Context) context.Context {
	for name, values := range i {
		for _, value := range values {
			if strings.Contains(name, "%") { // the escaped key of an extra attribute, which gRPC does not allow in a name
				ctx = metadata.AppendToOutgoingContext(ctx, "troupe-impersonate-extra", name+"="+value)
			} else {
				ctx = metadata.AppendToOutgoingContext(ctx, name, value)
			}
		}
	}
	return ctx
}

func (i impersonation) unary(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	err := invoke(i.attach(ctx), impersonatedPrefix+method, request, reply, conn, options...)
	s := status.Convert(err)
	if s.Code() == codes.Unimplemented && strings.Contains(s.Message(), strings.TrimPrefix(impersonatedPrefix, "/")) {
		return status.Error(codes.FailedPrecondition, "the server's version of Troupe does not support impersonation for this command: upgrade it")
	}
	return err
}

func (i impersonation) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	return open(i.attach(ctx), desc, conn, impersonatedPrefix+method, options...)
}
