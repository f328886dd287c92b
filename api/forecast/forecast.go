// Package forecast predicts from recent usage when a resource, such as a node's memory, will
// be exhausted.
package forecast

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/troupe-sh/troupe/messages"
)

// Point is a usage sample.
type Point struct {
	At   time.Time
	Used int64
}

// Filling describes a resource that will be exhausted if its usage keeps growing.
type Filling struct {
	In   time.Duration // until it is full
	Grew int64
	Over time.Duration // the period over which Grew was measured
	Left int64
}

// String describes the forecast for users.
func (f Filling) String() string {
	return fmt.Sprintf("full in about %s: grew by %s in %s, %s left", roughDuration(f.In), Bytes(f.Grew), roughDuration(f.Over), Bytes(f.Left))
}

const (
	window           = 15 * time.Minute // older samples are ignored
	minPeriod        = 90 * time.Second // a shorter period shows no trend
	minPoints        = 5
	horizon          = 12 * time.Hour // exhaustion further ahead is not reported
	minGrowthDivisor = 100            // growth below 1% of the capacity is ignored
)

// Full predicts when usage reaches capacity. points must be sorted by time. It returns false if usage does not
// grow, or grows too slowly for a useful forecast.
func Full(points []Point, capacity int64) (Filling, bool) {
	f, steady := Steady(points)
	if !steady {
		return f, false
	}
	return f.until(points[len(points)-1].Used, capacity)
}

// Steady returns the recent growth and its period. growing is false if usage fluctuates or has levelled off.
func Steady(points []Point) (f Filling, growing bool) {
	if len(points) == 0 {
		return f, false
	}
	last := points[len(points)-1]
	from := slices.IndexFunc(points, func(p Point) bool { return last.At.Sub(p.At) <= window })
	points = points[from:]
	f.Over = last.At.Sub(points[0].At)
	if len(points) < minPoints || f.Over < minPeriod {
		return f, false
	}
	// The Theil-Sen estimator: the median of all slopes is robust against single jumps.
	var slopes []float64
	for i, a := range points {
		for _, b := range points[i+1:] {
			if s := b.At.Sub(a.At).Seconds(); s > 0 {
				slopes = append(slopes, float64(b.Used-a.Used)/s)
			}
		}
	}
	if len(slopes) == 0 {
		return f, false
	}
	f.Grew = int64(median(slopes) * f.Over.Seconds())
	// Growth is steady if the rate from the middle to the last third of the points is at least half of the rate from
	// the first third to the middle.
	third := len(points) / 3
	begin := points[:third+1]
	middle := points[third : len(points)-third]
	end := points[len(points)-third-1:]
	earlierRate, laterRate := rate(begin, middle), rate(middle, end)
	return f, f.Grew > 0 && earlierRate > 0 && laterRate >= earlierRate/2
}

// rate returns the growth per second between two groups of points. Older points are spaced further apart.
func rate(from, to []Point) float64 {
	growth := medianUsed(to) - medianUsed(from)
	elapsed := to[len(to)/2].At.Sub(from[len(from)/2].At) // between the groups' middle points
	return growth / max(1, elapsed.Seconds())
}

// until sets f.Left and f.In. It returns false if the growth is too small to report.
func (f Filling) until(used, capacity int64) (Filling, bool) {
	f.Left = max(0, capacity-used)
	secondsLeft := float64(f.Left) / float64(max(1, f.Grew)) * f.Over.Seconds()
	if f.Grew < capacity/minGrowthDivisor || secondsLeft > horizon.Seconds() {
		return f, false
	}
	f.In = time.Duration(secondsLeft * float64(time.Second))
	return f, true
}

// Memory is [Full] for a node's memory history. A steadily growing pod counts even if other fluctuations hide it
// in the node's total.
func Memory(past *messages.UsagePast, capacity int64) (f Filling, growing bool) {
	times, used := past.GetTimes(), past.GetMemory()
	points := make([]Point, min(len(times), len(used)))
	for i := range points {
		points[i] = Point{At: time.Unix(times[i], 0), Used: used[i]}
	}
	f, growing = Full(points, capacity)
	if growing || len(points) == 0 {
		return f, growing
	}
	for _, g := range past.GetGrowing() {
		if g.GetSteady() {
			return Filling{Grew: g.GetBytes(), Over: g.GetOver().AsDuration()}.until(points[len(points)-1].Used, capacity)
		}
	}
	return f, false
}

func medianUsed(points []Point) float64 {
	all := make([]float64, len(points))
	for i, p := range points {
		all[i] = float64(p.Used)
	}
	return median(all)
}

func median(all []float64) float64 {
	slices.Sort(all)
	return all[len(all)/2]
}

// roughDuration formats d as an estimate.
func roughDuration(d time.Duration) string {
	switch {
	case d < 90*time.Second:
		return "a minute"
	case d < 20*time.Minute:
		return fmt.Sprintf("%d min", int(d.Round(time.Minute).Minutes()))
	case d < 100*time.Minute:
		return fmt.Sprintf("%d min", int(d.Round(5*time.Minute).Minutes()))
	}
	return fmt.Sprintf("%d hours", int(d.Round(time.Hour).Hours()))
}

// Bytes formats n with a binary unit, such as "1.5 GiB".
func Bytes(n int64) string {
	const unit = 1024
	if n < unit {
		return strconv.FormatInt(n, 10) + " B"
	}
	f, units := float64(n)/unit, "KMGTPE"
	for f >= 999.5 && len(units) > 1 { // it would be rounded to four digits
		f, units = f/unit, units[1:]
	}
	digits := 0
	if f < 9.95 {
		digits = 1
	}
	return strconv.FormatFloat(f, 'f', digits, 64) + " " + units[:1] + "iB"
}
