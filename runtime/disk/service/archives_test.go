package service

import (
	"context"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/runtime/disk"
)

// Callers take the gRPC code Unavailable to mean that the node is down. archiveStatus converts the error of a volume's
// import or export, so it must report an interruption as Aborted.
func TestAnInterruptedTransferDoesNotLookLikeANodeThatIsDown(t *testing.T) {
	for err, want := range map[error]codes.Code{
		nil:                 codes.OK,
		disk.ErrNotFound:    codes.NotFound,
		disk.ErrInterrupted: codes.Aborted,
		context.Canceled:    codes.Aborted,
	} {
		if got := status.Code(archiveStatus(err)); got != want {
			t.Errorf("%v has the code %s, want %s", err, got, want)
		}
	}
}
