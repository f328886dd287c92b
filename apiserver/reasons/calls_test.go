package reasons_test

import (
	"testing"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
)

func TestOnlyAnOverdueCallIsObservedOfATerminatingPod(t *testing.T) {
	for code, shown := range map[catalog.Code]bool{catalog.CallOverdue: true, catalog.VolumeNearlyFull: false} {
		w := newWatched()
		p := w.pod("app")
		p.DeletionTimestamp = new(minutesAgo(3))
		w.observe(p, why.Stuck(code, "is in the way"))
		w.expectAdvice(t, p, "is in the way", shown)
		w.expectAdvice(t, p, "troupe actors --hot", shown)
	}
}
