package logpattern

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

var failure = time.Date(2026, 7, 26, 10, 0, 0, 0, time.UTC)

// logged returns the entries of lines that a container wrote some seconds after the failure.
func logged(container string, seconds int, lines string) []Entry {
	var log strings.Builder
	for line := range strings.Lines(lines) {
		log.WriteString(failure.Add(time.Duration(seconds)*time.Second).Format(time.RFC3339Nano) + " " + line)
	}
	return Parse(container, log.String())
}

// telling returns the patterns (lines that differ only in numbers and IDs) that may explain the failure, the likeliest
// first. failed is the container that failed, or "". usual is the baseline: what the app logged 10 minutes earlier.
func telling(failed, usual string, entries ...[]Entry) []Pattern {
	var b Baseline
	b.Add(logged("app", -600, usual), failure)
	return Telling(Rank(slices.Concat(entries...), b, Moment{From: failure, To: failure, Margin: 2 * time.Second, Container: failed}))
}

func expectFirst(t *testing.T, patterns []Pattern, want string) {
	t.Helper()
	if len(patterns) == 0 || !strings.HasPrefix(patterns[0].Summary(), want) {
		t.Errorf("got %+v, want the summary %q first", patterns, want)
	}
}

// The three entries are "starting", the trace and "worker failed".
func TestAStackTraceIsOneEntryThatItsExceptionSummarizes(t *testing.T) {
	for want, trace := range map[string]string{
		"shop.Unconfigured: set DB": pythonTraceback + "\n  File \"a.py\", line 1, in <module>\n    env[k]\n    ~~~^^^\nKeyError: 'DB'\n\n" +
			"During handling of the above exception, another exception occurred:\n\n" + pythonTraceback + "\n  File \"a.py\", line 3\n    raise e\nshop.Unconfigured: set DB",
		"Caused by: java.net.UnknownHostException: db": "java.lang.IllegalStateException: no pool\n\tat a.B.c(B.java:1)\nCaused by: java.net.UnknownHostException: db\n\tat a.B.d(B.java:2)\n\t... 9 more",
		"Error: Cannot find module 'pg'": "node:internal/modules/cjs/loader:1\n  throw err;\n  ^\n\nError: Cannot find module 'pg'\nRequire stack:\n- /a.js\n" +
			"    at load (node:loader:1:1) {\n  code: 'MODULE_NOT_FOUND'\n}\n\nNode.js v20.1.0",
		"panic: nil map":                 "panic: nil map\n\ngoroutine 1 [running]:\nmain.(*T).run(0x1, {0x2, 0x3})\n\t/a/main.go:5 +0x1\ncreated by main.main in goroutine 1\n\t/a/main.go:9 +0x2",
		"PHP Fatal error: Uncaught PDOE": "PHP Fatal error:  Uncaught PDOException: no driver in /a.php:3\nStack trace:\n#0 /a.php(3): PDO->__construct()\n#1 {main}\n  thrown in /a.php on line 3",
	} {
		entries := logged("app", 0, "starting\n"+trace+"\nworker failed")
		if len(entries) != 3 {
			t.Errorf("got %q, want 3 entries", entries)
		}
		expectFirst(t, telling("app", "", entries), want)
	}
}

func TestTheTellingLine(t *testing.T) {
	padding := strings.Repeat("x", 900)
	for name, c := range map[string]struct{ usual, log, want string }{
		"a new line outranks a usual error": {"ERROR cache 1f3a failed", "Tabelle fehlt\nERROR cache 77b0 failed", "Tabelle fehlt"},
		"a script without spaces":           {"已处理3个请求", "连接5432端口被拒绝\n已处理41个请求", "连接"},
		"error words break a tie":           {"", "cannot open a\nbye", "cannot open a"},
		"the first of several errors":       {"", "[ERROR] unknown variable\n[ERROR] Aborting", "[ERROR] unknown"},
		"the last of other lines":           {"", "WARN old flag\nset the password", "set the password"},
		"not an access log":                 {"", "kaputt\n\"GET /a HTTP/1.1\" 500 Internal Server Error\nGET /error 200", "kaputt"},
		"not declared information":          {"ERROR no pool", "ERROR no pool\nINFO hello ann", "ERROR no pool"},
		"a baseline ends at a server error": {"kaputt\nGET / 500", "kaputt\nGET / 500", "kaputt"},
		"the text below a heading":          {"", "*** FATAL ***\n>>> 'a'\nBad directive", "*** FATAL *** >>> 'a' Bad directive"},
		"a relayed error":                   {"", "NOTICE: PHP message: PHP Fatal error:  memory exhausted\nbye", "NOTICE: PHP"},
		"no timestamp":                      {"", "2026-07-26 10:00:00.1 UTC [1] FATAL:  a", "[1] FATAL: a"},
		"colors":                            {"", "\x1b[31mERROR\x1b[0m a\x07", `ERROR a\a`},
		"JSON":                              {"", `{"level":50,"a":"` + padding + `","msg":"query","err":{"message":"no table"},"b":"` + padding + "\"}\nbye", "query: no table"},
	} {
		t.Run(name, func(t *testing.T) { expectFirst(t, telling("app", c.usual, logged("app", 0, c.log)), c.want) })
	}
}

// The lines a minute away are outside the margin of 2 seconds, and "tick" is in the baseline. The excerpt labels the
// lines of containers other than app.
func TestTheMomentSelectsTheLines(t *testing.T) {
	patterns := telling("", "tick 1", logged("app", -60, "FATAL earlier"), logged("app", 0, "tick 2\nGET / 502"), logged("app", 60, "later"), logged("php", 1, "out of memory"))
	expectFirst(t, patterns, "out of memory")
	if got, want := Excerpt(patterns, "app"), []string{"GET / 502", "[php] out of memory"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTheFailedContainerOutranksItsSidecar(t *testing.T) {
	expectFirst(t, telling("app", "", logged("app", 0, "no licence"), logged("exporter", 0, "ERROR scrape")), "no licence")
}

func TestPatternsAreCountedWithoutNumbersAndIDs(t *testing.T) {
	patterns := telling("", "started", logged("app", 0, "Jan 31 job 6f1c2a9e-abcd-4bad-beef-0123456789ab took 3ms\nFeb 1 job 0a1c2a9e-12cd-4bad-face-0123456789ab took 1.5µs"))
	if len(patterns) != 1 || patterns[0].Count != 2 || !patterns[0].New {
		t.Errorf("got %+v, want one new pattern with the count 2", patterns)
	}
}

func TestALongStackTraceKeepsItsCauses(t *testing.T) {
	frames := strings.Repeat("\tat a.B.c(B.java:1)\n", 200)
	lines := Excerpt(telling("", "", logged("app", 0, "a.BException: a\n"+frames+"Caused by: b\n"+frames+"Caused by: c\n"+frames)), "app")
	if len(lines) > maxEntryLines || !slices.Contains(lines, "Caused by: b") || !slices.Contains(lines, "Caused by: c") {
		t.Errorf("got %q, want both causes within %d lines", lines, maxEntryLines)
	}
}

func FuzzAnExcerptIsBoundedAndPrintable(f *testing.F) {
	f.Add("a:\n" + strings.Repeat(" "+strings.Repeat("\x1b\xff", 5000)+"\n", 9))
	f.Add("***\n \n{\"msg\":\"\\n\"}\nGET 50")
	f.Fuzz(func(t *testing.T, log string) {
		patterns := telling("", "", logged("app", 0, log))
		lines := Excerpt(patterns, "app")
		if sizeOf(lines) > maxExcerptBytes || strings.ContainsAny(strings.Join(lines, ""), "\x1b\r\n") {
			t.Errorf("got the excerpt %q", lines)
		}
		for _, p := range patterns {
			if len(p.Summary()) > maxSummary {
				t.Errorf("got the summary %q", p.Summary())
			}
		}
	})
}

func BenchmarkOneMegabyte(b *testing.B) {
	var log strings.Builder
	for i := 0; log.Len() < 1<<20; i++ {
		fmt.Fprintf(&log, "10.0.0.1 - - [26/Jul/2026:10:00:00 +0000] \"GET /a/%d HTTP/1.1\" 200 512 \"-\" \"curl\"\nuser %c%c has signed in from a new device\n", i, 'a'+i%26, 'a'+i/26%26)
	}
	for b.Loop() {
		telling("", "", logged("app", 0, log.String()))
	}
}
