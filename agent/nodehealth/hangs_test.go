package nodehealth

import (
	"testing"
	"time"

	"github.com/troupe-sh/troupe/agent/crashes"
	"github.com/troupe-sh/troupe/api/catalog"
)

func TestAHungAgentIsReportedForAnHour(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for last, want := range map[crashes.Crash]string{
		{Cause: crashes.Hung, Time: now.Add(-time.Minute)}:   catalog.AgentHung,
		{Cause: crashes.Hung, Time: now.Add(-2 * time.Hour)}: "",
		{Cause: crashes.Panic, Time: now}:                    "",
	} {
		if got := HungAgent(last, "report", now).GetCode(); got != want {
			t.Errorf("%+v: got the code %q, want %q", last, got, want)
		}
	}
}
