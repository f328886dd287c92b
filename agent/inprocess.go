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

// inProcessIdleTimeout is how long an in-process connection stays open without calls.
const inProcessIdleTimeout = time.Minute

const maxResponseBytes = 32 << 20 // the same limit as in the SDK

// dialInProcess returns an in-process gRPC connection to the agent's own services. It connects at the first call.
func dialInProcess(served func() http.Handler) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///this agent",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithIdleTimeout(inProcessIdleTimeout),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseBytes)),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			client, server := net.Pipe()
			//lint:ignore SA1019 http.Server needs a listener, and a pipe has none
			go new(http2.Server).ServeConn(server, &http2.ServeConnOpts{Handler: served()})
			return client, nil
		}))
}
