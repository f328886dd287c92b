package inspect

import (
	"errors"
	"testing"

	"k8s.io/utils/exec"

	"github.com/troupe-sh/troupe/messages"
)

func TestTheExitCodeOfAnIncompleteResult(t *testing.T) {
	const ok, warning = messages.Severity_SEVERITY_OK, messages.Severity_SEVERITY_WARNING
	gaps := []string{"some logs"}
	for name, c := range map[string]struct {
		reasons  []*messages.Reason
		complete bool
		want     int
	}{
		"complete":           {[]*messages.Reason{{Severity: ok}}, true, 0},
		"a list":             {nil, false, 1},
		"one of two objects": {[]*messages.Reason{{Severity: ok}, {Severity: ok, Gaps: gaps}}, true, 1},
		"with a problem":     {[]*messages.Reason{{Severity: warning, Gaps: gaps}}, true, exitProblem},
	} {
		got, err := 0, exitCodeError(c.reasons, c.complete)
		if exit, isExit := errors.AsType[exec.CodeExitError](err); isExit {
			got = exit.Code
		} else if err != nil {
			got = 1
		}
		if got != c.want {
			t.Errorf("%s: got the exit code %d, want %d", name, got, c.want)
		}
	}
}
