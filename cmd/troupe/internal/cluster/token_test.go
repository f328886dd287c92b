package cluster

import (
	"strings"
	"testing"
)

// The notes are printed with a join token for a role. A witness is a control plane member that only adds a vote to the
// quorum. servers is the cluster's number of server nodes.
func TestNotesOfAToken(t *testing.T) {
	const secrets = "A witness runs no pods, but it holds the cluster's Secrets and the CA's key: protect it like any server.\n\n"
	for _, c := range []struct {
		role     string
		servers  int
		warnings []string
		want     string
	}{
		{"node", 1, nil, ""},
		{"node", 1, []string{"one", "two"}, "Warning: one\n\nWarning: two\n\n"},
		{"witness", 2, nil, secrets},
		{"witness", 1, nil, secrets + "One server and a witness do not survive the loss of either: add a second server.\n\n"},
	} {
		var got strings.Builder
		if printTokenNotes(&got, c.role, c.servers, c.warnings); got.String() != c.want {
			t.Errorf("%s with %d servers: %q, want %q", c.role, c.servers, got.String(), c.want)
		}
	}
}
