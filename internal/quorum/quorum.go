// Package quorum explains a cluster's voters to its administrator: which are missing when there is no leader, and
// what the loss of one means for the others.
package quorum

import (
	"fmt"
	"strings"

	"github.com/troupe-sh/troupe/messages"
)

// NonVoterAnnotation makes the leader take the vote from a Node's server, and keeps that server from being promoted
// again. Its value is "true". "troupe down --purge" sets it.
const NonVoterAnnotation = "troupe.sh/non-voter"

// RecoveryRisk completes a sentence that names "troupe recover".
const RecoveryRisk = "which discards the writes that only other servers have, and creates a second cluster if those still run"

// Voters are the servers that elect the leader, by node name.
type Voters struct {
	All     []string
	Missing []string // those that are unreachable
}

// VotersOf returns the voters in a list of members.
func VotersOf(list *messages.MemberList) (v Voters) {
	for _, m := range list.GetMembers() {
		if m.GetJournal() != "voter" {
			continue
		}
		v.All = append(v.All, m.GetNode())
		if readiness, _, _ := strings.Cut(m.GetState(), ","); readiness == "Unknown" {
			v.Missing = append(v.Missing, m.GetNode())
		}
	}
	return v
}

// Quorum returns the number of voters that an election or a write needs.
func (v Voters) Quorum() int { return len(v.All)/2 + 1 }

// Spare returns how many more voters can fail. It is negative if too many are missing already.
func (v Voters) Spare() int { return len(v.All) - len(v.Missing) - v.Quorum() }

// ExplainNoLeader returns why these voters have no leader, and the next steps. It names "troupe recover" only if too
// few of them respond.
func (v Voters) ExplainNoLeader() (cause, remedy string) {
	const checkResponding = "wait for the election; if it does not end, check the servers' logs and disks, and the connections between them"
	missing, them := "server %s does not respond to this node", "it"
	if len(v.Missing) > 1 {
		missing, them = "servers %s do not respond to this node", "them"
	}
	missing = fmt.Sprintf(missing, strings.Join(v.Missing, ", "))
	switch {
	case len(v.All) == 0:
		return "this node has not received the list of servers yet", `run "troupe members" on another server`
	case len(v.Missing) == 0:
		return "all servers respond", checkResponding
	case v.Spare() >= 0:
		return missing + ", but the others are enough for an election", "start or reconnect " + them + ", or " + checkResponding
	}
	cause = fmt.Sprintf("%s, and an election needs %d of %d voters", missing, v.Quorum(), len(v.All))
	repair := "start or reconnect " + them + "; if that does not help, read the agents' logs"
	if len(v.Missing) == len(v.All) {
		return cause, repair + `. Only if no quorum can return, run "troupe recover" on the server with the newest data, ` +
			RecoveryRisk + "; if no server's disk is left, restore a backup"
	}
	return cause, repair + `. Only if the loss is permanent, stop the agent of the surviving server with the newest data and run "troupe recover" there, ` + RecoveryRisk
}
