package ctrd

import (
	"context"
	"errors"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/runtime/container"
)

// fromGRPC converts a gRPC error to containerd's errdefs, and returns other errors unchanged.
func fromGRPC(err error) error {
	s, ok := status.FromError(err)
	switch {
	case !ok:
		return err
	case s.Message() == shimTimeout:
		return context.DeadlineExceeded
	}
	return errgrpc.ToNative(err)
}

// shimTimeout is the message with which containerd reports a timeout in the shim. It can arrive before the
// caller's context expires.
const shimTimeout = "context deadline exceeded: unknown"

// translateError wraps a containerd error in the matching error of package container.
func translateError(err error) error {
	err = fromGRPC(err)
	for from, to := range map[error]error{
		errdefs.ErrNotFound:        container.ErrNotFound,
		errdefs.ErrUnavailable:     container.ErrGone,
		errdefs.ErrInvalidArgument: container.ErrInvalid,
	} {
		if errors.Is(err, from) && !errors.Is(err, to) {
			return fmt.Errorf("%w: %w", to, err)
		}
	}
	return err
}
