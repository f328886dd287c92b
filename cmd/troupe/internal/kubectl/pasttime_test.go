package kubectl

import (
	"strings"
	"testing"
	"time"
)

// A duration counts back from now. A time of day or a weekday alone means its last occurrence, so "22:00" is yesterday
// and "wednesday" a week ago. want is the time, or a part of the error.
func TestTimeFormatsAreParsed(t *testing.T) {
	zone := time.FixedZone("there", 2*60*60)
	now := time.Date(2026, 3, 4, 10, 30, 0, 0, zone) // a Wednesday
	for text, want := range map[string]string{
		"2h":                   "2026-03-04T08:30:00+02:00",
		"90m ago":              "2026-03-04T09:00:00+02:00",
		"1d":                   "2026-03-03T10:30:00+02:00",
		"1d30m":                "2026-03-03T10:00:00+02:00",
		"9:00":                 "2026-03-04T09:00:00+02:00",
		"22:00":                "2026-03-03T22:00:00+02:00",
		"22:00:30":             "2026-03-03T22:00:30+02:00",
		"today 10:00":          "2026-03-04T10:00:00+02:00",
		"yesterday":            "2026-03-03T00:00:00+02:00",
		"Yesterday 22:00":      "2026-03-03T22:00:00+02:00",
		"monday 9:00":          "2026-03-02T09:00:00+02:00",
		"wednesday":            "2026-02-25T00:00:00+02:00",
		"2026-03-01":           "2026-03-01T00:00:00+02:00",
		"2026-03-01 22:00":     "2026-03-01T22:00:00+02:00",
		"2026-03-01T22:00:00Z": "2026-03-01T22:00:00Z",
		"":                     "not a valid time",
		"soon":                 "not a valid time",
		"25:00":                "not a valid time",
		"yesterday soon":       "not a valid time",
		"2 h":                  "not a valid time",
		"today 11:00":          "in the future",
		"2027-01-01":           "in the future",
	} {
		at, err := ParsePastTime(text, now)
		got := at.Format(time.RFC3339)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}
