package mounter

import (
	"errors"
	"maps"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubernetes/pkg/volume"
)

// countingVolume reports the number of its measurements as its used bytes. If results is set, each measurement
// waits for its outcome.
type countingVolume struct {
	calls   atomic.Int64
	results chan error
}

func (v *countingVolume) GetMetrics() (m *volume.Metrics, err error) {
	m = &volume.Metrics{Used: resource.NewQuantity(v.calls.Add(1), resource.BinarySI)}
	if v.results != nil {
		err = <-v.results
	}
	return m, err
}

func TestAHungVolumeDoesNotHoldUpTheUsageOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &countingVolume{results: make(chan error)}
		volumes := claimVolumes{{Name: "fast"}: &countingVolume{}, {Name: "slow"}: slow}
		var cache usageCache
		expect := func(when string, want map[string]uint64) {
			t.Helper()
			synctest.Wait()
			got := map[string]uint64{}
			for _, usage := range cache.read(volumes) {
				got[usage.Claim.Name] = usage.Bytes.Used
			}
			if !maps.Equal(got, want) {
				t.Errorf("%s: got %v, want %v", when, got, want)
			}
		}
		expect("at first", map[string]uint64{"fast": 1})
		time.Sleep(usageTTL)
		expect("while a measurement hangs", map[string]uint64{"fast": 2})
		if calls := slow.calls.Load(); calls != 1 {
			t.Errorf("the hung volume got %d calls, want 1", calls)
		}
		slow.results <- nil
		expect("after its late result", map[string]uint64{"fast": 2, "slow": 1})
		time.Sleep(usageTTL)
		expect("during the next measurement", map[string]uint64{"fast": 3, "slow": 1})
		slow.results <- errors.New("deadline exceeded")
		expect("after that has failed", map[string]uint64{"fast": 3})
		delete(volumes, types.NamespacedName{Name: "fast"})
		expect("after an unmount", nil)
	})
}
