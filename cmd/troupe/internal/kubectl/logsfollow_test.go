package kubectl

import (
	"fmt"
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/logs"
)

// Each line is "TIME TEXT". After a reconnect, the second response repeats a and b. c is new although it has b's time,
// and so is the last line, which was written after the clock was set back.
func TestFollowedLogResumesWithoutDuplicates(t *testing.T) {
	streams, _, out, _ := genericiooptions.NewTestIOStreams()
	c := &containerLog{workloadLogs: &workloadLogs{prefix: logPrefix, options: logs.NewLogsOptions(streams)}, pod: "web"}
	c.request.Container = "app"
	for _, response := range [][]string{{"1 a", "2 b"}, {"1 a", "2 b", "2 c", "3 d", "1 clock-step"}} {
		c.receivedAtLastTime = 0
		for _, line := range response {
			fraction, text, _ := strings.Cut(line, " ")
			fmt.Fprintf(c, "2026-01-01T00:00:00.%sZ %s\n", fraction, text)
		}
	}
	if got, want := strings.ReplaceAll(out.String(), "[pod/web/app] ", ""), "a\nb\nc\nd\nclock-step\n"; got != want {
		t.Errorf("printed %q, want %q", got, want)
	}
}
