package inspect

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/messages"
)

// someSpans returns the trace of a new controller that creates two pods. Times are in milliseconds, and the
// spans are out of order. Each span names the API server or the actor (a component of the agent) that did the work,
// and the keys of the objects that it wrote.
func someSpans() []*messages.Span {
	begin := time.Unix(1700000000, 0)
	span := func(id, parent string, at, took, waited int, who, what string, objects ...string) *messages.Span {
		s := &messages.Span{
			Trace: []byte("trace"), Span: []byte(id), Parent: []byte(parent), Node: "n1", Who: who, What: what, Objects: objects,
			Begin: timestamppb.New(begin.Add(time.Duration(at) * time.Millisecond)), End: timestamppb.New(begin.Add(time.Duration(at+took) * time.Millisecond)),
		}
		if waited > 0 {
			s.Waited = durationpb.New(time.Duration(waited) * time.Millisecond)
		}
		return s
	}
	return []*messages.Span{
		span("5", "4", 30, 900, 0, "node/pods/a.web-2.x/web", "containerworker.launched"),
		span("7", "6", 20, 700, 0, "node/pods/a.web-1.x/web", "containerworker.launched"),
		span("2", "1", 1, 2, 1, "control/registry", "writes", "replicationcontrollers/a/web"),
		span("8", "2", 3, 1, 0, "control/controllers/replicationcontrollers/a.web", "reconcile.Look"),
		span("3", "8", 4, 2, 0, "control/registry", "writes", "pods/a/web-1", "pods/a/web-2", "events/a/web.1"),
		span("4", "3", 7, 1, 0, "node/pods/a.web-2.x", "pod.Keep"),
		span("6", "3", 7, 1, 0, "node/pods/a.web-1.x", "pod.Keep"),
		span("1", "", 0, 5, 0, "api", "POST replicationcontrollers/a"),
	}
}

// Without --all (the argument false), the spans 4, 6 and 8 are hidden: they write nothing and take less than 1% of the
// trace. The Event is omitted too. The trace's ID is "trace" in hexadecimal.
func TestATraceIsDrawn(t *testing.T) {
	var out bytes.Buffer
	if err := printTrace(&out, someSpans(), false, time.Unix(1700000060, 0)); err != nil {
		t.Fatal(err)
	}
	want := `Trace 7472616365, 60s ago, 930ms in all

AT     TOOK    WAITED   NODE   STEP
0s     5ms              n1     api  POST replicationcontrollers/a
1ms    2ms     1ms      n1       control/registry  writes replicationcontrollers/a/web
4ms    2ms              n1         control/registry  writes pods/a/web-1, pods/a/web-2
20ms   700ms            n1           node/pods/a.web-1.x/web  containerworker.launched
30ms   900ms            n1           node/pods/a.web-2.x/web  containerworker.launched

3 short steps are not shown: --all shows them.
`
	if d := cmp.Diff(want, out.String()); d != "" {
		t.Error(d)
	}
}

// An object's spans are those that wrote it, those of its actors with their descendants, and all their ancestors. Each
// digit of the result is a span's ID.
func TestATraceIsAboutAnObject(t *testing.T) {
	for key, want := range map[string]string{
		"pods/a/web-1": "728361", "replicationcontrollers/a/web": "57283461", "pods/a/web": "", "pods/b/web-1": "",
	} {
		got := ""
		for _, s := range relatedSpans(someSpans(), key) {
			got += string(s.Span)
		}
		if got != want {
			t.Errorf("%s: %q, want %q", key, got, want)
		}
	}
}

func TestTraceWarnsOfIgnoredFlags(t *testing.T) {
	for opts, want := range map[traceOptions]string{
		{id: "1", list: true}:   "Warning: --list has no effect with --id.\n",
		{list: true, all: true}: "Warning: --all has no effect with --list.\n",
		{id: "1", all: true}:    "",
	} {
		var out strings.Builder
		if opts.warnOfIgnoredFlags(&cobra.Command{}, &out); out.String() != want {
			t.Errorf("%+v: got %q, want %q", opts, &out, want)
		}
	}
}
