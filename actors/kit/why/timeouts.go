package why

import "github.com/troupe-sh/troupe/messages"

// WithTimeouts adds a note to r, a node's explanation in `troupe why`, and returns r. timeouts describes how
// the node overrides the cluster's failure detection timeouts. If it is empty, r is unchanged.
func WithTimeouts(r *messages.Reason, timeouts string) *messages.Reason {
	if timeouts != "" {
		r.Notes = append(r.Notes, Of("its failure timeouts", Done("are %s", timeouts)))
	}
	return r
}
