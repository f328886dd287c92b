package forecast_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/troupe-sh/troupe/api/forecast"
	"github.com/troupe-sh/troupe/messages"
)

const gi = 1 << 30

// samples returns n evenly spaced points. used is in GiB.
func samples(d time.Duration, n int, used func(i int) float64) (all []forecast.Point) {
	at := time.Unix(1_700_000_000, 0)
	for i := range n {
		all = append(all, forecast.Point{At: at.Add(time.Duration(i) * d), Used: int64(used(i) * gi)})
	}
	return all
}

// Full predicts when 8 GiB will be used up. Only steady, significant growth may give a forecast. It uses the last 15
// minutes, and needs at least 90 s of samples and a growth of 1% of the capacity. In "it grows", 4.5 GiB at 0.05 GiB a
// minute last 90 minutes. Durations are rounded to minutes, and from 20 minutes to multiples of five: 90 s print as 2
// min, and 34 min as 35.
func TestFull(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for name, c := range map[string]struct {
		points []forecast.Point
		want   string // empty: it does not grow
	}{
		"nothing is known":       {nil, ""},
		"it grows":               {samples(time.Minute, 31, func(i int) float64 { return 2 + 0.05*float64(i) }), "full in about 90 min: grew by 768 MiB in 15 min, 4.5 GiB left"},
		"it grows with noise":    {samples(time.Minute, 16, func(i int) float64 { return 3 + 0.1*float64(i) + 0.1*random.Float64() }), "full in about 35 min: grew by 1.5 GiB in 15 min, 3.4 GiB left"},
		"90 seconds of growth":   {samples(15*time.Second, 7, func(i int) float64 { return 4 + 0.2*float64(i) }), "full in about 4 min: grew by 1.2 GiB in 2 min, 2.8 GiB left"},
		"it has just begun":      {samples(15*time.Second, 5, func(i int) float64 { return 4 + 0.2*float64(i) }), ""},
		"it is constant":         {samples(time.Minute, 60, func(int) float64 { return 7.9 }), ""},
		"it shrinks":             {samples(time.Minute, 60, func(i int) float64 { return 7 - 0.05*float64(i) }), ""},
		"it has stopped growing": {samples(time.Minute, 16, func(i int) float64 { return min(5, 3+0.5*float64(i)) }), ""},
		"it jumped once":         {samples(time.Minute, 16, func(i int) float64 { return map[bool]float64{true: 6, false: 3}[i > 7] }), ""},
		"it oscillates":          {samples(time.Minute, 60, func(i int) float64 { return 4 + 2*math.Sin(float64(i)) }), ""},
		"negligible growth":      {samples(time.Minute, 60, func(i int) float64 { return 4 + 0.001*float64(i) }), ""},
		"all at one moment":      {samples(0, 9, func(i int) float64 { return float64(i) }), ""},
	} {
		f, ok := forecast.Full(c.points, 8*gi)
		if ok != (c.want != "") || ok && f.String() != c.want {
			t.Errorf("%s: %v %s, want %q", name, ok, f, c.want)
		}
	}
}

// The node has 4 GiB left, and the pod grows by 0.5 GiB in two minutes.
func TestAGrowingPodIsDetectedDespiteNodeFluctuations(t *testing.T) {
	pod := &messages.PodGrowth{Bytes: gi / 2, Over: durationpb.New(2 * time.Minute)}
	past := &messages.UsagePast{Growing: []*messages.PodGrowth{pod}}
	for _, p := range samples(5*time.Second, 25, func(i int) float64 { return float64(4 + i%3) }) {
		past.Times, past.Memory = append(past.Times, p.At.Unix()), append(past.Memory, p.Used)
	}
	if f, growing := forecast.Memory(past, 8*gi); growing {
		t.Errorf("with a pod that has grown once: %s", f)
	}
	pod.Steady = true
	if f, growing := forecast.Memory(past, 8*gi); !growing || f.In != 16*time.Minute {
		t.Errorf("with a steadily growing pod: growing %v, %s; want full in 16 min", growing, f)
	}
}

// Usage grows by a byte a second, from 512 s ago to 1 s ago.
func TestSteadyAcceptsUnevenlySpacedPoints(t *testing.T) {
	var points []forecast.Point
	for ago := int64(512); ago > 0; ago /= 2 {
		points = append(points, forecast.Point{At: time.Unix(1000-ago, 0), Used: 1000 - ago})
	}
	if f, growing := forecast.Steady(points); !growing || f.Grew != 511 {
		t.Errorf("growing %v, %+v; want a growth of 511", growing, f)
	}
}
