package inspect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/internal/quorum"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

const membersTimeout = 5 * time.Second

// explainMissingLeader prints which servers are missing, if a missing leader has caused the reasons or the error of
// "troupe why". After an error, it also names a server that is catching up. Only administrators can list the servers.
func explainMissingLeader(ctx context.Context, w io.Writer, c *sdk.Client, reasons []*messages.Reason, failure error) {
	otherCause := apierrors.IsNotFound(failure) || errors.Is(failure, sdk.ErrNoAgent)
	if otherCause || failure == nil && !slices.ContainsFunc(reasons, mayLackLeader) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, membersTimeout)
	defer cancel()
	list, err := c.Members(ctx)
	if err != nil {
		return
	}
	if list.GetLeader() == "" {
		cause, remedy := quorum.VotersOf(list).ExplainNoLeader()
		fmt.Fprintf(w, "There is no leader: %s.\nNext: %s.\n", cause, remedy)
		return
	}
	for _, m := range list.GetMembers() {
		if failure != nil && m.GetCatchingUp() != "" {
			fmt.Fprintf(w, "Server %s is catching up with the leader, and %s.\nNext: wait, or run the command on %s.\n", m.GetNode(), m.GetCatchingUp(), list.GetLeader())
		}
	}
}

// mayLackLeader also accepts an unknown status, because a worker node keeps querying the last leader that it knew.
func mayLackLeader(r *messages.Reason) bool {
	return r.Code == catalog.NoLeader || r.State == messages.ReasonState_REASON_STATE_SILENT || slices.ContainsFunc(r.Causes, mayLackLeader)
}
