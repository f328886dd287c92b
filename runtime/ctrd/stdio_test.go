package ctrd

import (
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
)

func TestLogRateGrowsWithTheCPURequest(t *testing.T) {
	for shares, mib := range map[uint64]uint64{0: 2, 512: 27, 4096: 202} {
		if got := logRate(container.Resources{CPUShares: shares}); got != mib<<20 {
			t.Errorf("%d shares: %d bytes a second, want %d MiB", shares, got, mib)
		}
	}
}
