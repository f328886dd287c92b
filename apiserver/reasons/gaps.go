package reasons

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// recordTimeout records a gap if err is a timeout. Other errors mostly mean that there is nothing to read, as for a
// container that has just exited.
func (q *inquiry) recordTimeout(gap view.Gap, err error) {
	if errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.DeadlineExceeded {
		q.view.RecordGap(gap)
	}
}

// gaps returns what the response lacks. Call it last, because no cause is followed after the inquiry's deadline.
func (q *inquiry) gaps() []string {
	q.recordTimeout(view.GapObjects, q.ctx.Err())
	return q.view.Gaps()
}
