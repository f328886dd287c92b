package membership

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// claimHeader carries Config.Claim in the metadata of a gRPC stream. A claim is an opaque string that lets the
// receiver tell apart two copies of a node that have the same certificate and address.
const claimHeader = "troupe-claim"

// sendClaim is a [grpc.StreamClientInterceptor] that adds this node's claim to each outgoing stream.
func (m *Membership) sendClaim(ctx context.Context, d *grpc.StreamDesc, c *grpc.ClientConn, method string, stream grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
	return stream(metadata.AppendToOutgoingContext(ctx, claimHeader, m.config.Claim), d, c, method, o...)
}

// receivedClaim returns the claim of an incoming stream; "" if it has none.
func receivedClaim(ctx context.Context) string {
	if values := metadata.ValueFromIncomingContext(ctx, claimHeader); len(values) > 0 {
		return values[0]
	}
	return ""
}
