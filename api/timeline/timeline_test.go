package timeline

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/messages"
)

// lastChangeOf returns the indexes of the steps that belong to the last change. Each step has a trace of its own. The
// steps are oldest first: "api" is a client's request, "writes" a controller's write, "reports" a status update, and
// "pause" an idle hour.
func lastChangeOf(t *testing.T, steps string) (selected []byte, omitted int) {
	t.Helper()
	var writes []*messages.Span
	var now time.Time
	all := strings.Fields(steps)
	for i, step := range all {
		if step == "pause" {
			now = now.Add(time.Hour)
			continue
		}
		writes = append(writes, &messages.Span{Trace: []byte{byte(i)}, Parent: []byte("root"), What: step, Objects: []string{"web"}, Begin: timestamppb.New(now)})
	}
	slices.Reverse(writes)
	spans, omitted, err := LastChange(t.Context(), writes, func(_ context.Context, id []byte) ([]*messages.Span, error) {
		return []*messages.Span{{Trace: id, Span: []byte("root"), Who: all[id[0]]}}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range spans {
		selected = append(selected, s.Trace[0])
	}
	return selected, omitted
}

// A change begins with the last request, or else with the first write of the last series. A pause of more than ten
// minutes ends a series. If there are only status updates, the newest is selected.
func TestAChangeLastsFromTheRequestToItsLastEffect(t *testing.T) {
	for steps, want := range map[string]string{
		"api writes api reports writes reports": "[2 3 4 5]",
		"api reports pause reports":             "[0 1]",
		"api pause reports writes writes":       "[3 4]",
		"reports reports":                       "[1]",
		"":                                      "[]",
	} {
		if got, _ := lastChangeOf(t, steps); fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, want %s", steps, got, want)
		}
	}
}

// The request and its maxTraces+4 status updates are five traces too many.
func TestTracesBeyondTheLimitAreCounted(t *testing.T) {
	if got, omitted := lastChangeOf(t, "api"+strings.Repeat(" reports", maxTraces+4)); len(got) != maxTraces || omitted != 5 {
		t.Errorf("got %d traces and %d omitted, want %d and 5", len(got), omitted, maxTraces)
	}
}

func TestAnEndlessSeriesIncludesItsLastWrite(t *testing.T) {
	const last = 2 * maxTraces
	if got, _ := lastChangeOf(t, strings.Repeat("writes ", last+1)); !slices.Contains(got, last) {
		t.Errorf("got the traces %v, want %d among them", got, last)
	}
}
