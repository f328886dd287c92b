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

// Point is how much was used at a moment.
type Point struct {
	At   time.Time
	Used int64
}

// Filling is what grows, and will be full if it goes on like that.
type Filling struct {
	In   time.Duration // until it is full
	Grew int64
	Over time.Duration // in which it grew by that
	Left int64
}

// String says it in words.
func (f Filling) String() string {
	return fmt.Sprintf("full in about %s: grew by %s in %s, %s left", about(f.In), Bytes(f.Grew), about(f.Over), Bytes(f.Left))
}

const (
	lately   = 15 * time.Minute // what was before says little of what comes
	briefly  = 90 * time.Second // less of it says nothing
	fewest   = 5                // points
	farthest = 12 * time.Hour
	slightly = 100 // a hundredth of everything is no growth yet
)

// Full tells when something is full of which there is so much, by points in the
// order of their times; false if it does not grow, or so slowly that much can
// happen before.
func Full(points []Point, capacity int64) (Filling, bool) {
	f, steady := Steady(points)
	if !steady {
		return f, false
	}
	return f.until(points[len(points)-1].Used, capacity)
}

// Steady tells by how much something has grown lately, and in which time. What
// swings, or has grown and stands now, does not grow.
func Steady(points []Point) (f Filling, growing bool) {
	if len(points) == 0 {
		return f, false
	}
	last := points[len(points)-1]
	from := slices.IndexFunc(points, func(p Point) bool { return last.At.Sub(p.At) <= lately })
	points = points[from:]
	f.Over = last.At.Sub(points[0].At)
	if len(points) < fewest || f.Over < briefly {
		return f, false
	}
	// The median of all slopes: single jumps do not move it (Theil and Sen).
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
	third := len(points) / 3
	begin, middle, end := points[:third+1], points[third:len(points)-third], points[len(points)-third-1:]
	before, now := rate(begin, middle), rate(middle, end)
	return f, f.Grew > 0 && before > 0 && now >= before/2
}

// rate is the growth in a second between two runs of points: older ones stand further apart.
func rate(from, to []Point) float64 {
	return (used(to) - used(from)) / max(1, to[len(to)/2].At.Sub(from[len(from)/2].At).Seconds())
}

// until says when what is left is used up, if the growth is worth a word.
func (f Filling) until(used, capacity int64) (Filling, bool) {
	f.Left = max(0, capacity-used)
	left := float64(f.Left) / float64(max(1, f.Grew)) * f.Over.Seconds()
	if f.Grew < capacity/slightly || left > farthest.Seconds() {
		return f, false
	}
	f.In = time.Duration(left * float64(time.Second))
	return f, true
}

// Memory is Full for what a machine's agent remembers. A pod that grows steadily
// counts also where the ups and downs of all else hide it.
func Memory(past *messages.UsagePast, capacity int64) (f Filling, growing bool) {
	times, used := past.GetTimes(), past.GetMemory()
	points := make([]Point, min(len(times), len(used)))
	for i := range points {
		points[i] = Point{At: time.Unix(times[i], 0), Used: used[i]}
	}
	if f, growing = Full(points, capacity); growing || len(points) == 0 {
		return f, growing
	}
	for _, g := range past.GetGrowing() {
		if g.GetSteady() {
			return Filling{Grew: g.GetBytes(), Over: g.GetOver().AsDuration()}.until(points[len(points)-1].Used, capacity)
		}
	}
	return f, false
}

func used(points []Point) float64 {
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

// about is a time as one says it who does not know better.
func about(d time.Duration) string {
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

// Bytes is a number of bytes as people read it.
func Bytes(n int64) string {
	const unit = 1024
	if n < unit {
		return strconv.FormatInt(n, 10) + " B"
	}
	f, units := float64(n)/unit, "KMGTPE"
	for f >= 999.5 && len(units) > 1 {
		f, units = f/unit, units[1:]
	}
	digits := 0
	if f < 9.95 {
		digits = 1
	}
	return strconv.FormatFloat(f, 'f', digits, 64) + " " + units[:1] + "iB"
}
