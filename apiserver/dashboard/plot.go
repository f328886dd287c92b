package dashboard

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/messages"
)

// plot is a time series chart.
type plot struct {
	Caption string
	Now     string
	Top     string // the label of the y axis' maximum
	Text    string // the text alternative for screen readers
	Since   time.Time
	Line    string // the path of an SVG, in a box of plotWidth by plotHeight
	Level   level
}

const (
	plotWidth  = 600
	plotHeight = 100
)

// Area returns the SVG path of the area below the line.
func (p plot) Area() string {
	return fmt.Sprintf("%sV%dH0Z", p.Line, plotHeight)
}

// newPlot plots values against times. capacity is 0 if unknown. It returns nil for fewer than three samples.
func newPlot(caption string, times, values []int64, capacity int64, words func(int64) string, share func(now, capacity int64, text string) *bar) *plot {
	if len(times) < 3 || len(times) != len(values) {
		return nil
	}
	first, last := times[0], times[len(times)-1]
	most := values[0]
	for _, v := range values {
		most = max(most, v)
	}
	top := capacity
	if capacity == 0 {
		top = cmp.Or(most+most/5, 1)
	}
	top = max(top, most)
	var d strings.Builder
	for i, v := range values {
		x := (times[i] - first) * plotWidth / max(1, last-first)
		fmt.Fprintf(&d, "%c%d %.1f", "ML"[min(i, 1)], x, plotHeight*(1-float64(v)/float64(top)))
	}
	now := values[len(values)-1]
	p := &plot{Caption: caption, Now: words(now), Top: words(top), Since: time.Unix(first, 0), Line: d.String(), Level: good}
	if capacity > 0 {
		p.Now += " of " + words(capacity)
		p.Level = share(now, capacity, "").Level
	}
	p.Text = fmt.Sprintf("%s in the last %s: from %s to %s, at most %s", caption, age(p.Since), words(values[0]), words(now), words(most))
	return p
}

// plots returns the CPU and memory charts of a usage history, given the capacities.
func plots(past *messages.UsagePast, cpu, memory int64) (all []*plot) {
	for _, p := range []*plot{
		newPlot("CPU", past.GetTimes(), past.GetNanocores(), cpu, cores, cpuBar),
		newPlot("Memory", past.GetTimes(), past.GetMemory(), memory, size, usageBar),
	} {
		if p != nil {
			all = append(all, p)
		}
	}
	return all
}
