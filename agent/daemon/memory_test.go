package daemon

import (
	"slices"
	"testing"
	"time"
)

func TestHowFarTheHeapMayGrow(t *testing.T) {
	for _, c := range []struct {
		mib      uint64
		previous int
		since    time.Duration
		want     int
	}{
		{0, 400, 0, 400},
		{15, 400, time.Minute, 50},
		{15, 50, 5 * time.Second, 100},
		{15, 50, time.Second, 150},
		{15, 350, time.Second, 400},
		{15, 400, 5 * time.Second, 350},
		{48, 200, time.Second, 200},
		{2000, 40, time.Second, 40},
		{2000, 40, time.Minute, 40},
	} {
		if got := growth(c.mib<<20, c.previous, c.since); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}

func TestWhenMemoryIsReleased(t *testing.T) {
	for name, c := range map[string]struct {
		mebibytes []uint64 // allocated in each interval
		want      []int    // the intervals that end with a release
	}{
		"an idle agent releases periodically":  {slices.Repeat([]uint64{1}, 21), []int{9, 19}},
		"idle pods are not a burst":            {slices.Repeat([]uint64{12, 9}, 10), []int{9, 19}},
		"a busy agent keeps its memory":        {slices.Repeat([]uint64{5000, 100}, 10), nil},
		"pods start and then stay idle":        {[]uint64{1, 170, 12, 12, 12}, []int{2}},
		"each burst is followed by a release":  {[]uint64{500, 0, 0, 500, 500, 1, 1}, []int{1, 5}},
		"a slow burst counts once it is large": {[]uint64{20, 20, 20, 20, 1, 1}, []int{4}},
		"a little work is not a burst":         {[]uint64{1, 40, 1, 1}, nil},
	} {
		var a activity
		var got []int
		for i, n := range c.mebibytes {
			if a.record(n << 20) {
				got = append(got, i)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: released after intervals %v, want %v", name, got, c.want)
		}
	}
}
