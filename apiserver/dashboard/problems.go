package dashboard

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/messages"
)

// problemList is the output of "troupe why" for a namespace or the cluster, in its order.
type problemList struct {
	Namespace  string // empty: all
	Problems   []problem
	Unknown    []problem // objects whose status could not be determined
	Notices    []problem // normal operation and hints
	More       int       // objects that may have a problem and were not examined
	Unchecked  int       // Services and background workloads that were not checked
	Unobserved int       // nodes whose observations are missing
	Incomplete string    // what could not be read in time
	Error      string
}

// problem is an entry of a list of problems, notices or warnings.
type problem struct {
	State state
	Name  string
	Kind  string // with its namespace or node
	Link  string // empty for the cluster
	App   string // a link
	Muted bool   // it sends no notifications

	Detail   string   // the cause with the details that State omits, such as a count of restarts
	Causes   []reason // of the cluster, which has no page
	Notes    []string
	NextStep string
}

// listProblems makes the same call as "troupe why".
func (p *Page) listProblems(ctx context.Context, namespace string) *problemList {
	ctx, cancel := context.WithTimeout(ctx, whyTimeout)
	defer cancel()
	list, err := messages.NewWhyClient(p.Calls).ListReasons(ctx, &messages.ListReasons{Namespace: namespace})
	if err != nil {
		return &problemList{Namespace: namespace, Error: "Cannot list the problems: " + status.Convert(err).Message()}
	}
	l := &problemList{Namespace: namespace, More: int(list.More), Unchecked: int(list.Unchecked), Unobserved: int(list.UnobservedNodes)}
	l.Incomplete = rootcause.Incomplete(list.Gaps)
	for _, r := range list.Reasons {
		key := why.KeyOf(r)
		entry := problem{State: stateOf(p.getObject(key), r), Name: "Cluster", Muted: rootcause.IsMuted(r), Notes: notesOf(r), NextStep: r.NextStep}
		if r.Resource == "" { // about the cluster as a whole
			entry.State.Why = clusterSummary(r)
			entry.Causes = p.reasonOf(r, maxCauseDepth).Causes
		} else {
			entry.Name = key.Name
			entry.Kind = p.kindAndNamespace(key)
			entry.Link = linkTo(key)
			entry.App = appLink(key)
			if root := rootcause.Of(r); !strings.Contains(entry.State.Why, root.Text) {
				entry.Detail = root.Subject + " " + root.Text
			}
		}
		switch {
		case isUndetermined(r):
			l.Unknown = append(l.Unknown, entry)
		case entry.State.needsAttention():
			l.Problems = append(l.Problems, entry)
		default:
			l.Notices = append(l.Notices, entry)
		}
	}
	return l
}

// clusterSummary names all causes of r, because the problems of the cluster are unrelated to each other.
func clusterSummary(r *messages.Reason) string {
	var causes []string
	for _, c := range r.Causes {
		causes = append(causes, c.Subject+" "+c.Text)
	}
	return cmp.Or(strings.Join(causes, "; "), r.Text)
}

// isUndetermined reports whether r only says that a query got no response, as happens under load.
func isUndetermined(r *messages.Reason) bool {
	code := rootcause.Of(r).Code
	return code == catalog.StatusUnknown || code == catalog.AgentUnreachable
}

// Headline counts the problems, and tells whether that count is complete.
func (l *problemList) Headline() string {
	incomplete := l.More > 0 || len(l.Unknown) > 0
	switch n := len(l.Problems); {
	case l.Error != "":
		return "Status unknown"
	case n > 0 && incomplete:
		return "At least " + countOf(n, "problem")
	case n > 0:
		return countOf(n, "problem")
	case incomplete:
		return "No problems in the examined objects"
	}
	return "No problems"
}

func (l *problemList) empty() bool {
	return l.Error == "" && len(l.Problems)+len(l.Unknown)+len(l.Notices)+l.More == 0
}
