package gcpolicy

import (
	"os"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyABurstChangesTheActivity(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		live, burst, perSample uint64
		want                   []transition
	}{
		"background work":           {live: 30 * mib, perSample: mib},
		"the work of 110 pods":      {live: 30 * mib, burst: 100 * mib, perSample: 2 * mib, want: []transition{becameBusy, becameQuiet}},
		"a burst":                   {live: 30 * mib, burst: 100 * mib, want: []transition{becameBusy, becameQuiet}},
		"the same in a large heap":  {live: 1000 * mib, burst: 100 * mib},
		"a load near the threshold": {live: 30 * mib, burst: 30 * mib, perSample: 6 * mib, want: []transition{becameBusy}},
	} {
		recent := activity{quiet: true}
		heap := heapSample{allocated: c.burst, live: c.live}
		var got []transition
		for range time.Hour / sampleInterval {
			heap.allocated += c.perSample
			if change := recent.observe(heap); change != unchanged {
				got = append(got, change)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got the transitions %v, want %v", name, got, c.want)
		}
	}
}

func metric(name string) uint64 {
	samples := []metrics.Sample{{Name: name}}
	metrics.Read(samples)
	return samples[0].Value.Uint64()
}

func wantPercentAfter(t *testing.T, wait time.Duration, want uint64) {
	t.Helper()
	time.Sleep(wait)
	synctest.Wait()
	if got := metric("/gc/gogc:percent"); got != want {
		t.Errorf("GOGC is %d, want %d", got, want)
	}
}

func TestAQuietProcessReturnsTheMemoryOfABurst(t *testing.T) {
	t.Setenv("GOGC", "")
	synctest.Test(t, func(t *testing.T) {
		go Run(t.Context())
		wantPercentAfter(t, 2*window, quietPercent)
		burst := make([]byte, 2*minBurstBytes)
		wantPercentAfter(t, sampleInterval, busyPercent)
		clear(burst)
		wantPercentAfter(t, window, quietPercent)
		kept := metric("/memory/classes/heap/objects:bytes") + metric("/memory/classes/heap/free:bytes")
		if kept > minBurstBytes {
			t.Errorf("the heap keeps %d MiB, want the burst to be returned", kept>>20)
		}
	})
}

func TestTheEnvironmentOverridesThePolicy(t *testing.T) {
	t.Setenv("GOGC", "300")
	defer debug.SetGCPercent(debug.SetGCPercent(300))
	synctest.Test(t, func(t *testing.T) {
		go Run(t.Context())
		wantPercentAfter(t, 2*window, 300)
	})
	if !slices.Equal(DaemonEnvironment(), os.Environ()) {
		t.Error("a daemon does not inherit the environment unchanged")
	}
}

func TestADaemonGetsTheQuietPercent(t *testing.T) {
	t.Setenv("GOGC", "")
	if !slices.Contains(DaemonEnvironment(), "GOGC=50") {
		t.Error("a daemon's environment lacks GOGC=50")
	}
}
