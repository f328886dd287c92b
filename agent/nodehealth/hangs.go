package nodehealth

import (
	"time"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/agent/crashes"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/messages"
)

// hungAgentShownFor is how long the restart of a hung agent is reported.
const hungAgentShownFor = time.Hour

var hangAdvice = map[hang.Cause]string{
	hang.Unknown:      "it is restarted automatically if that lasts",
	hang.Starved:      "it gets too little CPU time, so reduce the load on the host",
	hang.Blocked:      "it is blocked in the kernel or the data disk stalls, so check the host's disks, network mounts and kernel log",
	hang.RestartLimit: "it keeps hanging and has reached its restart limit, so read the agent's log and report a bug",
	hang.NotOwned:     `Troupe does not restart the host's services, so run "systemctl restart containerd" on the node`,
}

// UnresponsiveProcess explains why a silent process has not been replaced.
func UnresponsiveProcess(u hang.Unresponsive) *messages.Reason {
	r := why.Stuck(catalog.ProcessUnresponsive, "does not respond: %s", hangAdvice[u.Cause])
	return why.Of(u.Name, why.Since(r, u.Since, time.Time{}))
}

// HungAgent reports that the agent has recently restarted because an actor hung. report is the path of the
// file with the stacks.
func HungAgent(last crashes.Crash, report string, now time.Time) *messages.Reason {
	if last.Cause != crashes.Hung || now.Sub(last.Time).Abs() > hungAgentShownFor {
		return nil
	}
	details := phrase.Admin(" ("+last.Message+"): report this bug with the stacks in "+report+" on the node", "")
	r := why.Stuck(catalog.AgentHung, "restarted at %s, because an actor hung%s", timestamp(last.Time), details)
	return why.Of("its agent", why.Since(r, last.Time, time.Time{}))
}
