package scrape

import (
	"context"
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
)

func TestAPodWithoutARunningContainerIsNotReported(t *testing.T) {
	var node, running, backingOff container.Stats
	running.Pod.UID, backingOff.Pod.UID = "running", "backing-off"
	c := Config{Stats: func(context.Context) ([]container.Stats, error) {
		return []container.Stats{node, running, {Pod: running.Pod, Name: "app"}, backingOff}, nil
	}}
	got, err := c.runningStats(t.Context())
	if err != nil || len(got) != 3 || got[2].Name != "app" {
		t.Errorf("got %+v and %v, want the node, the running pod and its container", got, err)
	}
}
