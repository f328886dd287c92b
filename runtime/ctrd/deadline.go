package ctrd

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// callTimeout limits a call to containerd, like kubelet's runtimeRequestTimeout. containerd passes the deadline on to
// the shim, and its own shim then kills runc. Troupe's shim decides by itself whether runc hangs.
const callTimeout = 2 * time.Minute

// limitCall gives callTimeout to the calls that have no deadline, and reports a timeout as an unavailable containerd.
func limitCall(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	if _, hasDeadline := ctx.Deadline(); hasDeadline || !isShortCall(method) {
		return invoke(ctx, method, request, response, conn, options...)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := invoke(ctx, method, request, response, conn, options...)
	if err != nil && deadlineReached(ctx) {
		return status.Errorf(codes.Unavailable, "no response within %s", callTimeout)
	}
	return err
}

// isShortCall excludes the wait for a process, and the services whose file system work can take any time.
func isShortCall(method string) bool {
	service, name, _ := strings.Cut(strings.TrimPrefix(method, "/containerd.services."), "/")
	switch service {
	case "tasks.v1.Tasks":
		return name != "Wait"
	case "images.v1.Images":
		return name != "Delete" // it can wait for garbage collection
	}
	return service == "containers.v1.Containers"
}

// deadlineReached reports whether ctx's deadline explains an error. A shim has the same deadline, and its error, such
// as that of a killed runc, can arrive just before ctx is done.
func deadlineReached(ctx context.Context) bool {
	const tolerance = 100 * time.Millisecond
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) < tolerance
}
