package podlogs

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/logs"
)

var start = time.Date(2026, 7, 26, 10, 0, 0, 0, time.UTC)

// logFile serves one log as a node does.
type logFile struct {
	view.Sources
	t         *testing.T
	path      string
	bytesRead int
}

// writeLog writes a line for each millisecond from start. Each line is routine, except at the offsets in special.
func writeLog(t *testing.T, length time.Duration, routine string, special map[time.Duration]string) *logFile {
	t.Helper()
	var text []byte
	for at := time.Duration(0); at <= length; at += time.Millisecond {
		line, ok := special[at]
		if !ok {
			line = routine
		}
		text = fmt.Appendf(text, "%s stdout F %s\n", start.Add(at).Format(time.RFC3339Nano), line)
	}
	f := &logFile{t: t, path: filepath.Join(t.TempDir(), "0.log")}
	if err := os.WriteFile(f.path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return f
}

func (f *logFile) Log(q view.LogQuery) string {
	o := logs.Options{Tail: -1, Since: q.Since, Limit: int64(q.Bytes), Timestamps: true}
	if q.Lines > 0 {
		o.Tail = int64(q.Lines)
	}
	var out strings.Builder
	if err := logs.Read(f.t.Context(), f.path, o, &out); err != nil {
		f.t.Fatal(err)
	}
	f.bytesRead += out.Len()
	return out.String()
}

// summary returns the line that "troupe why" appends to a failure's text. The purpose is an explanation of one object
// (Single), a List, or a notification (Background), which leaves the cluster and so quotes no log.
// The prefix is "last output" if the quoted entry is the failed container's last and has one line, and otherwise
// "logged".
func (f *logFile) summary(purpose view.Purpose, failure Failure) string {
	return f.quote(purpose, failure).Summary.String()
}

func (f *logFile) quote(purpose view.Purpose, failure Failure) Quotation {
	v := view.New(view.Request{Purpose: purpose}, journal.NewState(api.Decode), f, rights.Unrestricted())
	return Quote(v, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "web"}}, "app", failure)
}

// The log has about 9 MB, and its routine error also precedes the failure, so only the new line explains it. Requests
// takes the time of the first failure and the failed request's period, by the proxy's clock, which can be 2 seconds
// off.
func TestAFailedRequestIsFoundInALargeLog(t *testing.T) {
	f := writeLog(t, time.Minute, "ERROR cache miss "+strings.Repeat(".", 100), map[time.Duration]string{30 * time.Second: "Tabelle fehlt"})
	for _, skew := range []time.Duration{0, time.Second, -time.Second} {
		f.bytesRead = 0
		at := start.Add(30*time.Second + skew)
		if got := f.summary(view.Single, Requests(at, at, at)); got != "; logged: Tabelle fehlt" || f.bytesRead > 1<<20 {
			t.Errorf("with clocks %s apart: got %q from %d bytes, want the new line from at most 1 MiB", skew, got, f.bytesRead)
		}
	}
}

func TestLongLinesDoNotHideTheLastOutput(t *testing.T) {
	f := writeLog(t, time.Second, strings.Repeat("x", 9000), map[time.Duration]string{time.Second: "no licence"})
	exit := Exit("app", &corev1.ContainerStateTerminated{StartedAt: metav1.NewTime(start), FinishedAt: metav1.NewTime(start.Add(time.Second))})
	for purpose, want := range map[view.Purpose]string{view.List: "; last output: no licence", view.Background: ""} {
		if got := f.summary(purpose, exit); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// The container is stopped after 1 second, so the later error is a consequence.
func TestAShutdownDoesNotExplainAFailedProbe(t *testing.T) {
	f := writeLog(t, 2*time.Second, "GET / 200", map[time.Duration]string{0: "loading the index", 2 * time.Second: "ERROR interrupted"})
	killed := Killed("app", &corev1.ContainerStateTerminated{StartedAt: metav1.NewTime(start)}, &corev1.Probe{}, start.Add(time.Second))
	if got, want := f.summary(view.Single, killed), "; logged: loading the index"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The container has been unhealthy from its start until now, a minute later. An error that it still logs ranks above
// one that it logged once.
func TestARecurringErrorExplainsAnOngoingFailure(t *testing.T) {
	f := writeLog(t, time.Minute, "GET / 200", map[time.Duration]string{0: "ERROR no locale", time.Second: "ERROR no database", time.Minute: "ERROR no database"})
	if got := f.summary(view.Single, Unhealthy("app", start, start, start.Add(time.Minute))); !strings.HasSuffix(got, "no database") {
		t.Errorf("got %q, want the error about the database", got)
	}
}

// Messages are the lines that are searched for known mistakes. They omit the routine line and the one marked as info.
func TestHarmlessLinesSuggestNoMistake(t *testing.T) {
	const notice = "start.sh: info: can not modify /etc/nginx/conf.d/default.conf (read-only file system?)"
	f := writeLog(t, 5*time.Second, "open /data/cache: permission denied", map[time.Duration]string{4 * time.Second: notice, 5 * time.Second: "[emerg] unknown directive"})
	at := start.Add(5 * time.Second)
	if got, want := f.quote(view.Single, Requests(at, at, at)).Messages["app"], []string{"[emerg] unknown directive"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The trace has 3000 lines, and the tail that is read first has 500.
func TestAStackTraceThatExceedsTheTailIsOneEntry(t *testing.T) {
	f := writeLog(t, 3*time.Second, "\tat a.B.c(B.java:1)", map[time.Duration]string{0: "java.lang.StackOverflowError"})
	exit := Exit("app", &corev1.ContainerStateTerminated{StartedAt: metav1.NewTime(start), FinishedAt: metav1.NewTime(start.Add(3 * time.Second))})
	if got, want := f.summary(view.Single, exit), "; logged: java.lang.StackOverflowError"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
