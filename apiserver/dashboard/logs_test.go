package dashboard_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// In busyWorld (world_test.go), payments-0 has crashed with code 1 after logging two lines, and its previous log is
// "the run before". The pod gone is deleted but its log is kept, and report-27 is unscheduled. w.logs has the logs by
// POD/CONTAINER, and the fake node stamps each line 03:04:05. text strips a page's markup.

const paymentsLog = "logs?of=pods/shop/payments-0"

func TestLogs(t *testing.T) {
	w := busyWorld(t)
	initializing := waits(w.pod("shop", "slow", "n1", nil), "PodInitializing", "", w.ago(time.Minute))
	initializing.Spec.InitContainers = []corev1.Container{{Name: "setup"}}
	initializing.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: "setup"}}
	w.put(initializing)
	w.logs["slow/setup"] = ""
	for path, want := range map[string]string{
		paymentsLog:                             "03:04:05 connecting to db:5432 03:04:05 panic: connection refused 2 lines.",
		paymentsLog + "&previous=yes":           "03:04:05 the run before",
		paymentsLog + "&q=PANIC":                "Show 03:04:05 panic: connection refused 1 of the last 2 lines",
		"logs?of=pods/shop/gone":                "last words",
		"logs?of=pods/shop/report-27":           "is not scheduled, so it has no log",
		"logs?of=pods/shop/slow":                "The log is empty.",
		"logs?of=pods/shop/slow&previous=yes":   "has no previous log",
		"logs?of=pods/shop/slow&container=main": "Cannot read the log: the node has no such log",
		"object?of=pods/shop/payments-0":        "connecting to db:5432 panic: connection refused Next step: Read the whole log",
		"object?of=pods%2Fshop%2Fpayments-0":    "View logs",
	} {
		shows(t, text(w.get(path).Body.String()), want)
	}
	for path, want := range map[string]string{
		"logs":                            "invalid pod reference",
		"logs?of=secrets/shop/key":        "invalid pod reference",
		"logs?of=pods/shop/a/b":           "invalid pod reference",
		"logs?of=pods/shop/never":         "not found",
		paymentsLog + "&container=nobody": "use one of main",
	} {
		if a := w.get(path); a.Code != http.StatusNotFound || !strings.Contains(a.Body.String(), want) {
			t.Errorf("%s: unexpected response %d %s", path, a.Code, text(a.Body.String()))
		}
	}
}

// A page offers 100, 500 or 2000 lines, and any other number means 500. It reads at most 1 MiB, and shows 4000 bytes of
// a line.
func TestLogsAreBoundedAndEndWithTheNewestLine(t *testing.T) {
	w := busyWorld(t)
	fill := func(lines, width int) {
		var log strings.Builder
		for i := range lines {
			fmt.Fprintf(&log, "line-%d %s\n", i, strings.Repeat("x", width))
		}
		w.logs["payments-0/main"] = log.String()
	}
	fill(3000, 1)
	for lines, want := range map[string]int{"": 500, "100": 100, "2000": 2000, "1000000": 500, "-1": 500} {
		page := w.get(paymentsLog + "&lines=" + lines).Body.String()
		if got := strings.Count(page, "line-"); got != want || !strings.Contains(page, "line-2999 ") {
			t.Errorf("lines=%s: %d lines, want the last %d", lines, got, want)
		}
	}
	for _, c := range []struct{ lines, width int }{{600, 10_000}, {2, 2 << 20}} {
		fill(c.lines, c.width)
		page := w.get(paymentsLog).Body.String()
		if len(page) > 1<<20 || !strings.Contains(page, fmt.Sprintf("line-%d ", c.lines-1)) || !strings.Contains(page, "(truncated)") || !strings.Contains(page, "Only the last") {
			t.Errorf("%d lines of %d bytes: a page of %d bytes ends with %s", c.lines, c.width, len(page), page[len(page)-600:])
		}
	}
}

func TestLogLinesStayText(t *testing.T) {
	w := busyWorld(t)
	w.logs["payments-0/main"] = "<script>x()</script>\r\n\x1b[31mred\x1b[0m \xff\u202e\x00\n"
	for _, path := range []string{paymentsLog, "object?of=pods/shop/payments-0"} {
		page := w.get(path).Body.String()
		if !strings.Contains(page, "&lt;script&gt;x()&lt;/script&gt;") || strings.ContainsAny(page, "\x1b\u202e\x00\r") || strings.Contains(page, "<script>x") {
			t.Errorf("%s does not escape the log: %s", path, page)
		}
	}
	shows(t, w.get(paymentsLog).Body.String(), "</time>red ")
}

// w.grant creates a user who can read the given resources in a namespace. w.crawl follows every link as that user.
func TestLogsNeedTheirOwnPermission(t *testing.T) {
	w := busyWorld(t)
	reader := w.grant("reader", "shop", "pods")
	w.changes = nil // the fake history does not authorize
	for _, path := range []string{paymentsLog, paymentsLog + "&previous=yes", "logs?of=pods/shop/gone"} {
		if a := w.getAs(reader, path); a.Code != http.StatusForbidden || !strings.Contains(a.Body.String(), "pods/log") {
			t.Errorf("%s: unexpected response %d %s", path, a.Code, text(a.Body.String()))
		}
	}
	for path, page := range w.crawl(reader) {
		if strings.Contains(page, "connecting to db") || strings.Contains(page, `href="logs`) {
			t.Errorf("%s offers the log: %s", path, page)
		}
	}
	shows(t, w.getAs(w.grant("debugger", "shop", "pods", "pods/log"), paymentsLog).Body.String(), "connecting to db")
}
