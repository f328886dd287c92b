package agent

import (
	"context"
	"net"
	"net/http"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// insideIdle is how long a connection within the process stays without calls.
const insideIdle = time.Minute

const insideMost = 32 << 20 // bytes of one answer, as of the SDK

// inside returns an in-process gRPC connection to the agent's own services. It connects at the first call.
func inside(served func() http.Handler) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///this agent",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithIdleTimeout(insideIdle),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(insideMost)),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			client, server := net.Pipe()
			//lint:ignore SA1019 http.Server takes listeners, and here is none
			go new(http2.Server).ServeConn(server, &http2.ServeConnOpts{Handler: served()})
			return client, nil
		}))
}
