package ctrd

import (
	"testing"

	"github.com/troupe-sh/troupe/runtime/internal/runcstate"
)

func TestAWorkingContainerIsGivenUpOnlyForOneThatDiedOrMustStop(t *testing.T) {
	member := func(phase runcstate.Phase) shimMember {
		return shimMember{cached: &cachedContainer{}, process: runcstate.Process{Phase: phase}}
	}
	working, fresh := member(runcstate.Running), member(runcstate.Unstarted)
	stopping := member(runcstate.Running)
	stopping.cached.mustStop.Store(true)
	beingRemoved := member(runcstate.Exited)
	beingRemoved.cached.mustStop.Store(true)
	died := member(runcstate.Exited)
	died.cached.exitMissed.Store(true)
	restart := member(runcstate.Unstarted)
	restart.cached.isRestart = true
	restart.cached.startPending.Store(true)
	fresh.cached.startPending.Store(true)
	slowRestart := member(runcstate.Unstarted)
	slowRestart.cached.starting.Store(true)
	lostInReboot := member(runcstate.Unstarted)
	lostInReboot.cached.isRestart = true

	for name, c := range map[string]struct {
		members []shimMember
		want    bool
	}{
		"all containers work":            {[]shimMember{working}, false},
		"another runtime runs them":      {[]shimMember{member(runcstate.Unknown)}, false},
		"a debug container waits":        {[]shimMember{working, fresh}, false},
		"an old attempt is removed":      {[]shimMember{working, beingRemoved}, false},
		"an old attempt was lost":        {[]shimMember{working, lostInReboot}, false},
		"one has finished for good":      {[]shimMember{working, died}, false},
		"an init container has finished": {[]shimMember{working, died, fresh}, true},
		"one has to restart":             {[]shimMember{working, restart}, true},
		"a start is in progress":         {[]shimMember{working, restart, slowRestart}, false},
		"one must stop":                  {[]shimMember{working, stopping}, true},
		"one has vanished":               {[]shimMember{working, member(runcstate.Reaped)}, true},
		"nothing runs":                   {[]shimMember{fresh}, true},
	} {
		if got := holdsUpPod(c.members); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
