package inspect

import (
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

func TestAFullDiskHasOneRow(t *testing.T) {
	const warning, failure = messages.Severity_SEVERITY_WARNING, messages.Severity_SEVERITY_ERROR
	reason := func(subject, code string, severity messages.Severity, causes ...*messages.Reason) *messages.Reason {
		return &messages.Reason{Name: subject, Subject: subject, Text: "has " + code, Code: code, Severity: severity, Causes: causes}
	}
	node := func(severity messages.Severity) *messages.Reason {
		r := reason("n1", catalog.NotWorking, severity, reason("its disk", catalog.DataDiskFull, severity))
		r.Resource = "nodes"
		return r
	}
	list := func(severity messages.Severity, others ...*messages.Reason) *messages.ReasonList {
		journal := reason("the journal", catalog.JournalFull, failure, node(severity))
		cluster := reason("cluster", catalog.ClusterDegraded, failure, append([]*messages.Reason{journal}, others...)...)
		return &messages.ReasonList{Reasons: []*messages.Reason{cluster, node(severity)}}
	}
	output := func(format string, list *messages.ReasonList) string {
		streams, _, out, _ := genericiooptions.NewTestIOStreams()
		must.Succeed(t, printList(streams, format, "", list))
		return strings.Join(strings.Fields(out.String()), " ")
	}
	const table = "NAMESPACE OBJECT FOR WHY node/n1 <unknown> ERROR: its disk has DataDiskFull (also, the journal has JournalFull)"
	for name, c := range map[string]struct {
		list *messages.ReasonList
		want string
	}{
		"with disk pressure":    {list(failure), table},
		"without disk pressure": {list(warning), table},
		"beside another cause":  {list(failure, reason("the CA", catalog.CAExpiring, warning)), table + " cluster <unknown> WARNING: the CA has CAExpiring"},
	} {
		if got := output("", c.list); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
		if got := output("json", c.list); !strings.Contains(got, catalog.ClusterDegraded) || !strings.Contains(got, catalog.JournalFull) {
			t.Errorf("%s: the JSON lacks the cluster's result: %s", name, got)
		}
	}
}
