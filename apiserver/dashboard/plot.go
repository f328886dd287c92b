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

// newPlot plots values against times, in Unix seconds. capacity is 0 if unknown. The plot has the colour of the bar
// that newBar returns for the latest value. It returns nil for fewer than three samples.
func newPlot(caption string, times, values []int64, capacity int64, format func(int64) string, newBar func(latest, capacity int64, text string) *bar) *plot {
	if len(times) < 3 || len(times) != len(values) {
		return nil
	}
	first, last := times[0], times[len(times)-1]
	peak := values[0]
	for _, v := range values {
		peak = max(peak, v)
	}
	top := capacity
	if capacity == 0 {
		top = cmp.Or(peak+peak/5, 1) // 20% headroom, and never 0
	}
	top = max(top, peak)
	var path strings.Builder
	for i, v := range values {
		x := (times[i] - first) * plotWidth / max(1, last-first)
		y := plotHeight * (1 - float64(v)/float64(top)) // grows downwards
		command := 'L'                                  // SVG: draw a line to the point
		if i == 0 {
			command = 'M' // move to it
		}
		fmt.Fprintf(&path, "%c%d %.1f", command, x, y)
	}
	latest := values[len(values)-1]
	p := &plot{Caption: caption, Now: format(latest), Top: format(top), Since: time.Unix(first, 0), Line: path.String(), Level: levelGood}
	if capacity > 0 {
		p.Now += " of " + format(capacity)
		p.Level = newBar(latest, capacity, "").Level
	}
	p.Text = fmt.Sprintf("%s in the last %s: from %s to %s, at most %s", caption, age(p.Since), format(values[0]), format(latest), format(peak))
	return p
}

// plots returns the CPU and memory charts of a usage history, given the capacities.
func plots(past *messages.UsagePast, cpu, memory int64) (all []*plot) {
	for _, p := range []*plot{
		newPlot("CPU", past.GetTimes(), past.GetNanocores(), cpu, formatCores, cpuBar),
		newPlot("Memory", past.GetTimes(), past.GetMemory(), memory, formatBytes, usageBar),
	} {
		if p != nil {
			all = append(all, p)
		}
	}
	return all
}
