package kubectl

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

var timeOfDayLayouts = []string{"15:04", "15:04:05"}

var durationPattern = regexp.MustCompile(`^(?:(\d+)d)?(\d.*)?$`)

// ParsePastTime parses 2h or 1d (ago), 22:00 (the most recent), yesterday, yesterday 22:00, monday 9:00,
// 2026-01-31 22:00, or RFC 3339. The default time zone is that of now.
func ParsePastTime(text string, now time.Time) (time.Time, error) {
	at, ok := parseTime(strings.ToLower(strings.TrimSpace(text)), now)
	switch {
	case !ok:
		return at, fmt.Errorf("%q is not a valid time: use a value such as 2h, 1d, 22:00, \"yesterday 22:00\", \"2026-01-31 22:00\" or 2026-01-31T22:00:00Z", text)
	case at.After(now):
		return at, fmt.Errorf("%q is in the future (%s)", text, at.Format(time.RFC3339))
	}
	return at, nil
}

func parseTime(text string, now time.Time) (time.Time, bool) {
	if at, err := time.Parse(time.RFC3339, strings.ToUpper(text)); err == nil {
		return at, true
	}
	if d, ok := parseDuration(strings.TrimSuffix(text, " ago")); ok {
		return now.Add(-d), true
	}
	word, rest, hasRest := strings.Cut(text, " ")
	midnight := time.Date(now.Year(), now.Month(), now.Day(), 0, 0, 0, 0, now.Location())
	if day, ok := parseDay(word, midnight); ok {
		if !hasRest {
			return day, true
		}
		return parseTimeOfDay(strings.TrimSpace(rest), day)
	}
	if hasRest {
		return now, false
	}
	at, ok := parseTimeOfDay(word, midnight)
	if at.After(now) {
		at, ok = parseTimeOfDay(word, midnight.AddDate(0, 0, -1))
	}
	return at, ok
}

// parseDuration also accepts days, as in 1d12h.
func parseDuration(text string) (time.Duration, bool) {
	m := durationPattern.FindStringSubmatch(text)
	if m == nil || text == "" {
		return 0, false
	}
	daysText, restText := m[1], m[2]
	days, _ := strconv.Atoi(daysText) // 0 if there are no days
	d := time.Duration(days) * 24 * time.Hour
	if restText == "" {
		return d, true
	}
	rest, err := time.ParseDuration(restText)
	return d + rest, err == nil
}

// parseDay returns the start of the named day. A weekday means the last one before today.
func parseDay(word string, today time.Time) (time.Time, bool) {
	switch word {
	case "today":
		return today, true
	case "yesterday":
		return today.AddDate(0, 0, -1), true
	}
	for back := 1; back <= 7; back++ {
		if day := today.AddDate(0, 0, -back); word == strings.ToLower(day.Weekday().String()) {
			return day, true
		}
	}
	at, err := time.ParseInLocation(time.DateOnly, word, today.Location())
	return at, err == nil
}

func parseTimeOfDay(text string, day time.Time) (time.Time, bool) {
	for _, layout := range timeOfDayLayouts {
		if at, err := time.Parse(layout, text); err == nil {
			return time.Date(day.Year(), day.Month(), day.Day(), at.Hour(), at.Minute(), at.Second(), 0, day.Location()), true
		}
	}
	return day, false
}
