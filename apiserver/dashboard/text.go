package dashboard

import (
	"fmt"
	"html/template"
	"net/url"
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/api/forecast"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/internal/shorten"
)

var functions = template.FuncMap{
	"short":  func(text string) string { return safetext.Truncate(text, safetext.MaxMessage) },
	"age":    age,
	"clock":  func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") },
	"iso":    func(t time.Time) string { return t.UTC().Format(time.RFC3339) },
	"number": formatInt,
	"count":  countOf,
	"state":  func(l level, word string) state { return state{Level: l, Word: word} },
}

// age formats the time since t, such as "5m".
func age(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return duration.HumanDuration(max(0, time.Since(t)))
}

// timeCell shows how long ago t was, and below that the time itself.
func timeCell(t time.Time) cell {
	layout := "15:04:05 UTC"
	if time.Since(t) > 12*time.Hour {
		layout = "Jan 2 " + layout
	}
	return cell{Text: age(t) + " ago", More: t.UTC().Format(layout)}
}

func formatBytes(n int64) string { return forecast.Bytes(n) }

// formatCores formats nanocores as cores.
func formatCores(n int64) string {
	f := float64(n) / 1e9
	switch {
	case f < 0.0005:
		return "0"
	case f < 0.1:
		return strconv.FormatFloat(f, 'f', 3, 64)
	case f < 9.95: // more would round to 10.0
		return strconv.FormatFloat(f, 'f', 1, 64)
	}
	return strconv.FormatFloat(f, 'f', 0, 64)
}

// formatInt formats n with thousands separators.
func formatInt(n int) string {
	s := strconv.Itoa(n)
	for at := len(s) - 3; at > 0 && s[at-1] != '-'; at -= 3 {
		s = s[:at] + "\u202f" + s[at:] // a narrow no-break space
	}
	return s
}

// countOf formats a number of things: "1 pod", "12 pods".
func countOf(n int, one string) string {
	if n == 1 {
		return "1 " + one
	}
	return formatInt(n) + " " + one + "s"
}

// abbreviate collapses whitespace and truncates s to the given number of characters.
func abbreviate(s string, limit int) string {
	return shorten.Runes(safetext.Sentence(s, safetext.MaxMessage), limit)
}

// pageURL builds a relative URL from name and value pairs, omitting empty values.
func pageURL(page string, pairs ...string) string {
	v := url.Values{}
	for i := 0; i+1 < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			v.Set(pairs[i], pairs[i+1])
		}
	}
	if len(v) == 0 {
		return page
	}
	return fmt.Sprintf("%s?%s", page, v.Encode())
}

// formatDuration formats a duration with a suitable precision.
func formatDuration(d time.Duration) string {
	switch {
	case d < time.Millisecond:
		return d.Round(time.Microsecond).String()
	case d < time.Second:
		return d.Round(100 * time.Microsecond).String()
	}
	return d.Round(10 * time.Millisecond).String()
}
