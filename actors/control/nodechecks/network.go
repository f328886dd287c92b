package nodechecks

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/api/nodecondition"
)

// minPeers is how many other nodes must reach each other before a node is blamed.
const minPeers = 2

// podNetwork is the input of one check of the pod network. The leader probes each node, and involves the others
// only if its probes point to a single node. The cost is therefore linear in the number of nodes.
type podNetwork struct {
	leader  string
	members []string // the Ready nodes
	failing []string // the members with a recorded failure
}

func podNetworkOf(nodes []*corev1.Node, leader string) podNetwork {
	network := podNetwork{leader: leader}
	for _, n := range nodes {
		hasAgent := n.Labels[api.PodNetworkLabel] != ""
		if !hasAgent || !nodecondition.InService(n) {
			continue
		}
		network.members = append(network.members, n.Name)
		if nodecheck.PodNetwork.Cause(n) != "" {
			network.failing = append(network.failing, n.Name)
		}
	}
	return network
}

func (p podNetwork) needsCheck() bool { return len(p.members) > minPeers || len(p.failing) > 0 }

func (p podNetwork) peersOf(node string) []string {
	return slices.DeleteFunc(slices.Clone(p.members), func(name string) bool { return name == node })
}

// check runs outside the actor. While a node fails, no other can be the only one that is cut off.
func (p podNetwork) check(ctx context.Context, agents nodecheck.Agents) results {
	if !p.needsCheck() {
		return nil
	}
	suspects := p.failing
	if len(suspects) == 0 {
		responses := agents.Check(ctx, map[string]nodecheck.Request{p.leader: {Probe: p.peersOf(p.leader)}})
		suspects = p.suspects(responses[p.leader].Probes)
	}
	all := results{}
	for _, suspect := range suspects {
		requests := p.survey(suspect)
		all[subject{suspect, nodecheck.PodNetwork}] = verdict(suspect, requests, agents.Check(ctx, requests))
	}
	return all
}

// suspects returns the one node, if any, whose failure would explain the leader's probes.
func (p podNetwork) suspects(probes map[string]nodecheck.Outcome) []string {
	unreached := slices.DeleteFunc(p.peersOf(p.leader), func(name string) bool { return probes[name] != nodecheck.Failed })
	switch len(unreached) {
	case 1:
		return unreached
	case len(p.members) - 1:
		return []string{p.leader}
	}
	return nil
}

// survey has each peer probe the suspect and the next peer. The suspect probes too: its response shows that it
// is not merely suspended or overloaded, and a success that its firewall drops only the probes.
func (p podNetwork) survey(suspect string) map[string]nodecheck.Request {
	peers := p.peersOf(suspect)
	requests := map[string]nodecheck.Request{suspect: {Probe: peers[:min(len(peers), minPeers)]}}
	for i, peer := range peers {
		next := peers[(i+1)%len(peers)]
		requests[peer] = nodecheck.Request{Probe: []string{suspect, next}}
	}
	return requests
}

// verdict passes a suspect if any probe to or from it succeeded. It fails the suspect only if all those probes
// failed, and all others succeeded.
func verdict(suspect string, requests map[string]nodecheck.Request, responses map[string]nodecheck.Response) nodecheck.Result {
	cutOff := len(requests) > minPeers
	for from, request := range requests {
		for _, to := range request.Probe {
			outcome := responses[from].Probes[to]
			switch {
			case from != suspect && to != suspect:
				cutOff = cutOff && outcome == nodecheck.Passed
			case outcome == nodecheck.Passed:
				return nodecheck.Result{Outcome: nodecheck.Passed}
			default:
				cutOff = cutOff && outcome == nodecheck.Failed
			}
		}
	}
	if !cutOff {
		return nodecheck.Result{}
	}
	return nodecheck.Result{Outcome: nodecheck.Failed, Cause: "the other nodes reach each other, but none reaches this node"}
}
