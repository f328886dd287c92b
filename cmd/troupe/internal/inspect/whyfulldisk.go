package inspect

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/messages"
)

// foldFullJournals returns the rows of a table in which a server's full disk appears once: in the row of its node,
// followed by a suffix about the journal. JSON and YAML keep the results apart, because scripts read the cluster's.
func foldFullJournals(worstFirst []*messages.Reason) (rows []*messages.Reason, suffixes map[*messages.Reason]string) {
	at := slices.IndexFunc(worstFirst, func(r *messages.Reason) bool { return r.Resource == "" && r.Name == problem.Cluster.Name })
	if at < 0 {
		return worstFirst, nil
	}
	rows, suffixes = slices.Clone(worstFirst), map[*messages.Reason]string{}
	cluster := proto.CloneOf(rows[at])
	cluster.Causes = slices.DeleteFunc(cluster.Causes, func(journal *messages.Reason) bool {
		i := slices.IndexFunc(rows, func(r *messages.Reason) bool { return isFullJournalOn(r, journal) })
		if i < 0 {
			return false
		}
		rows[i] = proto.CloneOf(rows[i])
		raiseSeverity(rows[i], journal.Severity)
		suffixes[rows[i]] = " (also, " + journal.Subject + " " + journal.Text + ")"
		return true
	})
	switch {
	case len(suffixes) == 0:
		return worstFirst, nil
	case len(cluster.Causes) == 0:
		rows = slices.Delete(rows, at, at+1)
	default:
		worst := cluster.Causes[0]
		cluster.Severity, cluster.State, cluster.Since = worst.Severity, worst.State, worst.Since
		rows[at] = cluster
	}
	slices.SortStableFunc(rows, func(a, b *messages.Reason) int { return int(b.Severity - a.Severity) })
	return rows, suffixes
}

// isFullJournalOn reports whether cause is a full journal, and row a problem of that journal's node.
func isFullJournalOn(row, cause *messages.Reason) bool {
	isNode := func(c *messages.Reason) bool { return c.Resource == "nodes" && c.Name == row.Name }
	return cause.Code == catalog.JournalFull && isNode(row) && isProblem(row) && slices.ContainsFunc(cause.Causes, isNode)
}

// raiseSeverity changes the whole chain, so that the root cause stays the same.
func raiseSeverity(r *messages.Reason, to messages.Severity) {
	for _, link := range rootcause.Chain(r) {
		link.Severity = max(link.Severity, to)
	}
}
