//go:build linux

package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/checkedjson"
	"github.com/troupe-sh/troupe/internal/quorum"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// This file keeps "troupe down" from costing the other servers their quorum, or else warns of that. Nothing here
// makes the command fail.

const (
	voteTimeout      = 9 * time.Second // for giving up the vote
	votePollInterval = 100 * time.Millisecond
	membersTimeout   = 3 * time.Second // for the warning of a stop without --purge
)

var (
	errOnlyVoter  = errors.New("it is the only voter")
	errNoQuorum   = errors.New("it does not reach a quorum of the servers")
	errNotRunning = errors.New("its agent is not running")
)

// isServer reports whether the data directory is that of a server of a multi-node cluster.
func (d *takedown) isServer() bool {
	dirs := d.agent.Dirs
	return d.agent.CameUp && !d.isSingleNode() &&
		(exists(filepath.Join(dirs.Data, "journal")) || slices.Contains(savedServers(dirs), d.agent.Settings.Node))
}

func (d *takedown) isSingleNode() bool {
	return !d.agent.Dirs.IsMember() && exists(filepath.Join(d.agent.Dirs.Data, "api"))
}

// savedServers returns the sorted names of the servers that the agent has recorded last, or nil if that file is unreadable.
func savedServers(dirs agentdirs.Dirs) (names []string) {
	var saved struct {
		Servers map[string]struct{ Node string }
	}
	text, err := os.ReadFile(filepath.Join(dirs.Data, "pki", "servers.json"))
	if err != nil || checkedjson.Unmarshal(text, &saved) != nil {
		return nil
	}
	for _, server := range saved.Servers {
		names = append(names, server.Node)
	}
	slices.Sort(names)
	return names
}

// dialOwnAgent connects to the agent that runs on the data directory. It ignores --socket, which may belong to another.
func (d *takedown) dialOwnAgent() (*sdk.Client, error) {
	if running, err := d.agent.Dirs.Taken(); err != nil || !running {
		return nil, cmp.Or(err, errNotRunning)
	}
	return sdk.Dial(cmp.Or(d.agent.Settings.Socket, d.socket))
}

// warnOfStop warns if the other servers need this one for their quorum.
func (d *takedown) warnOfStop(ctx context.Context) {
	if !d.isServer() {
		return
	}
	c, err := d.dialOwnAgent()
	if err != nil {
		return
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, membersTimeout)
	defer cancel()
	list, _ := c.Members(ctx) // an agent that does not respond is of no use to the others
	node, voters := d.agent.Settings.Node, quorum.VotersOf(list)
	if list.GetLeader() != "" && len(voters.All) > 1 && voters.Spare() == 0 && slices.Contains(voters.All, node) && !slices.Contains(voters.Missing, node) {
		fmt.Fprintf(d.errOut, "Warning: the other servers have no quorum without %s, so the API is unavailable until you run \"troupe up\" here.\n", node)
	}
}

// prepareForPurge gives up a server's vote. If that fails, it prints what the purge means for the cluster.
func (d *takedown) prepareForPurge(ctx context.Context) {
	node := d.agent.Settings.Node
	if d.agent.CameUp && d.isSingleNode() {
		fmt.Fprintf(d.errOut, "Deleting the single-node cluster %s with all its objects, images and local snapshots.\n", node)
	}
	if !d.isServer() {
		return
	}
	vote := resignation{node: node}
	c, err := d.dialOwnAgent()
	if err == nil {
		defer c.Close()
		done := output.Await(d.errOut, "the leader to take the vote from %s", node)
		err = vote.run(ctx, agentVotes{c})
		done()
	}
	saved := savedServers(d.agent.Dirs)
	removal, _ := d.agent.Dirs.Removed()
	wasRemoved := removal != "" || len(saved) > 0 && !slices.Contains(saved, node)
	switch {
	case err == nil && vote.requested:
		fmt.Fprintf(d.errOut, "Server %s has given up its vote, so the other servers do not need it. Its Node remains: remove it with \"troupe delete node %[1]s\" on one of them.\n", node)
		if vote.leavesOnlyWitnesses {
			fmt.Fprintln(d.errOut, `Warning: only witnesses remain as voters. They keep the cluster's objects, but run no pods and store no images: start another server, or add one with "troupe token create --role server".`)
		}
	case err == nil, wasRemoved && (errors.Is(err, errNoQuorum) || errors.Is(err, errNotRunning)):
	case vote.voters != nil:
		fmt.Fprintln(d.errOut, purgeWarning(node, vote.voters, err))
	default:
		fmt.Fprintln(d.errOut, purgeWarning(node, saved, err))
	}
}

// purgeWarning describes the purge of a server that has kept its vote because of cause. voters is nil if unknown.
func purgeWarning(node string, voters []string, cause error) string {
	const unlessCopy = "Nothing changes for the cluster if this host is a copy of %s, or if the cluster has continued without that node. Otherwise "
	others := slices.DeleteFunc(slices.Clone(voters), func(name string) bool { return name == node })
	if len(voters) == 1 && len(others) == 0 {
		return fmt.Sprintf("Warning: %s is the only voting server, so the purge deletes the cluster's objects and local snapshots. Any other nodes keep running their pods, without an API.", node)
	}
	text := fmt.Sprintf("Warning: server %s cannot give up its vote: %v. "+unlessCopy, node, cause, node)
	needed := quorum.Voters{All: voters}.Quorum()
	switch {
	case len(others) == 0:
		text += "the other servers may lose their quorum. If they do, "
	case len(others) < needed:
		text += fmt.Sprintf("%s has no quorum after the purge, and so no API. To restore it, ", strings.Join(others, ", "))
	default:
		text += fmt.Sprintf("the API needs %d of the servers %s until you run \"troupe delete node %s\" on one of them. If too few of them are left, ", needed, strings.Join(others, ", "), node)
	}
	return text + `stop the agent of a remaining server and run "troupe recover" there, ` + quorum.RecoveryRisk + "."
}

// votes is the part of an agent's API that a resignation uses.
type votes interface {
	Members(context.Context) (*messages.MemberList, error)
	markNonVoter(ctx context.Context, node string) error
}

type agentVotes struct{ *sdk.Client }

// markNonVoter writes through the local agent, with the node's identity. The leader rejects the writes of a clone.
func (a agentVotes) markNonVoter(ctx context.Context, node string) error {
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:"true"}}}`, quorum.NonVoterAnnotation)
	_, err := sdk.For[*corev1.Node](a.Client).Patch(ctx, node, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}

// resignation gives up one server's vote.
type resignation struct {
	node      string
	voters    []string // as last reported; nil if the agent has not responded
	requested bool     // the Node has quorum.NonVoterAnnotation

	leavesOnlyWitnesses bool // node is no witness, but all other voters are
}

// run returns nil once the server has no vote and will get none, and otherwise why it keeps its vote.
func (r *resignation) run(ctx context.Context, agent votes) error {
	ctx, cancel := context.WithTimeout(ctx, voteTimeout)
	defer cancel()
	obstacle := errors.New("its agent does not respond")
	for {
		list, err := agent.Members(ctx)
		if apierrors.IsConflict(err) { // the node was removed from its cluster
			return nil
		}
		if err == nil {
			var final bool
			if final, obstacle = r.step(ctx, agent, list); final {
				return obstacle
			}
		}
		select {
		case <-ctx.Done():
			return obstacle
		case <-time.After(votePollInterval):
		}
	}
}

// step returns why the server still has its vote, or nil. final is false if waiting can change that.
func (r *resignation) step(ctx context.Context, agent votes, list *messages.MemberList) (final bool, obstacle error) {
	voters := quorum.VotersOf(list)
	r.voters = voters.All
	r.leavesOnlyWitnesses = leavesOnlyWitnesses(list, r.node)
	votesNow := slices.Contains(voters.All, r.node)
	hasNode := slices.ContainsFunc(list.GetMembers(), func(m *messages.Member) bool { return m.GetNode() == r.node && m.GetAddress() != "" })
	leader := list.GetLeader()
	switch {
	case len(voters.All) == 0: // the server has lost its journal, and the others may still count its vote
		return false, errNoQuorum
	case votesNow && len(voters.All) == 1:
		return true, errOnlyVoter
	case leader != "" && hasNode && !r.requested: // also for a non-voter, which could be promoted at any moment
		err := agent.markNonVoter(ctx, r.node)
		r.requested = err == nil
		if err != nil {
			return apierrors.IsForbidden(err) || apierrors.IsInvalid(err), fmt.Errorf("the leader does not accept its request (%w)", err)
		}
	case !votesNow:
		return true, nil
	case leader == "" && voters.Spare() < 0:
		return true, errNoQuorum
	case leader == "":
		return false, errors.New("the cluster has no leader")
	}
	return false, fmt.Errorf("the leader, %s, has not demoted it in time, and may run an older release", leader)
}

// leavesOnlyWitnesses reports whether node can run pods, and no other voter can.
func leavesOnlyWitnesses(list *messages.MemberList, node string) bool {
	for _, m := range list.GetMembers() {
		isWitness := slices.Contains(m.GetRoles(), "witness")
		isThisNode := m.GetNode() == node
		if isThisNode && isWitness {
			return false
		}
		isRegularVoter := m.GetJournal() == "voter" && !isWitness
		if !isThisNode && isRegularVoter {
			return false
		}
	}
	return true
}
