package history

import (
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/messages"
)

// evictionNote, followed by namespaces, ends the Gap of a block that has lost those namespaces' records. Only queries
// of those namespaces report it. An older agent shows it as the reason of a gap in every query, except
// for the first block that the query reads.
const evictionNote = "the history was full, and dropped the changes of its largest namespace: "

// evictionReason omits the namespace, which the client of a query across namespaces may not be allowed to see.
const evictionReason = "the history was full, and dropped the oldest changes of its largest namespace"

const gapSeparator = "; "

// splitGap parses a head's Gap. reason applies to all objects.
func splitGap(gap string) (reason string, evicted []string) {
	reason, names, found := strings.Cut(gap, evictionNote)
	if !found {
		return gap, nil
	}
	return strings.TrimSuffix(reason, gapSeparator), strings.Fields(names)
}

func joinGap(reason string, evicted []string) string {
	if reason != "" {
		reason += gapSeparator
	}
	return reason + evictionNote + strings.Join(evicted, " ")
}

// withEvictions adds the block of head to the gaps of the selected namespaces whose records it has lost. A namespace
// loses its oldest changes first, so it has at most one such gap.
func withEvictions(gaps []Gap, head *messages.HistoryHead, which Select) []Gap {
	_, evicted := splitGap(head.Gap)
	for _, namespace := range evicted {
		if !which.canMatch(namespace) {
			continue
		}
		i := slices.IndexFunc(gaps, func(g Gap) bool { return g.namespace == namespace })
		if i < 0 {
			i = len(gaps)
			gaps = append(gaps, Gap{Since: time.UnixMilli(head.Since), Reason: evictionReason, after: head.After, namespace: namespace})
		}
		gaps[i].Until, gaps[i].upTo = time.UnixMilli(head.Until), head.UpTo
	}
	return gaps
}
