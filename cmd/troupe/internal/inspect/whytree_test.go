package inspect

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

func crashedPod() *messages.Reason {
	const severity = messages.Severity_SEVERITY_ERROR
	text := phrase.Format("has exited%s", phrase.Logged("KeyError: 'DB'").AsError())
	container := &messages.Reason{
		Subject: "container c", Text: text.String(), Parts: text.Parts(), Severity: severity,
		Output: []string{"starting", "Traceback", "  File app.py", "KeyError: 'DB'"}, StackFrames: []int32{1, 2},
	}
	return &messages.Reason{Subject: "pod web", Text: "is not ready", Severity: severity, Causes: []*messages.Reason{container}}
}

func TestAStackTraceIsFoldedToItsError(t *testing.T) {
	const want = `cause: KeyError: 'DB' (container c has exited)
pod web is not ready
  container c has exited
      | starting
      | KeyError: 'DB'
      | (2 of 4 lines folded: see "troupe why --stack-traces")
`
	if got := FormatReason(crashedPod()); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
	if got := (treeStyle{stackTraces: true}).format(crashedPod()); !strings.Contains(got, "File app.py") {
		t.Errorf("--stack-traces omits a frame:\n%s", got)
	}
}

func TestMutedAndIncompleteResultsAreLabeled(t *testing.T) {
	r := crashedPod()
	r.Notes = []*messages.Reason{{Code: catalog.Muted}}
	r.Gaps = []string{"some logs"}
	first, rest, _ := strings.Cut(FormatReason(r), "\n")
	if !strings.HasSuffix(first, "(muted)") || !strings.Contains(rest, "incomplete: some logs could not be read") {
		t.Errorf("a label is missing:\n%s\n%s", first, rest)
	}
}
