package consul

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/troupe-sh/troupe/cluster/membership"
)

// seenWithin is how long what was registered may take until Consul shows it: its
// agents bring it to its servers at once, when those are well.
const seenWithin = 10 * time.Second

// beginner is a machine that is about to begin the cluster.
type beginner struct {
	id, node string
	created  uint64 // Consul's index
}

// Find asks Consul who is in the cluster of that name, for a machine that is
// about to join. Nothing of the answer is proved: members of more than one
// cluster may stand there (Member.Cluster). Of c.Self only the machine's id is
// needed.
//
// To a token without rights Consul answers with an empty list. So the machine
// registers itself first, and what it is told counts once it is in it.
func Find(ctx context.Context, c Config) ([]membership.Member, error) {
	a, err := dial(c)
	if err != nil {
		return nil, err
	}
	defer a.close() // Consul takes 200 of one machine
	defer a.deregister(context.WithoutCancel(ctx))
	all, err := a.enter(ctx, nil)
	return passing(all.records), err
}

// ErrBegun says that another machine is about to begin the cluster.
var ErrBegun = errors.New("another node is bootstrapping the cluster")

// Begin is Find for a machine that is about to begin the cluster. If nobody is
// there it stays registered, so that one of two that begin at the same time sees
// the other: that is an error then. c.Self has the node's name, too.
func Begin(ctx context.Context, c Config) (members []membership.Member, err error) {
	a, err := dial(c)
	if err != nil {
		return nil, err
	}
	defer a.close()
	defer func() {
		if err != nil || len(members) > 0 {
			_ = a.deregister(context.WithoutCancel(ctx)) // else Consul forgets it by itself
		}
	}()
	all, err := a.enter(ctx, map[string]string{metaBegins: c.Self.Node})
	if err != nil {
		return nil, err
	}
	if members = passing(all.records); len(members) > 0 {
		return members, nil
	}
	if first := earliest(all.begins); first.id != a.id() {
		return nil, fmt.Errorf("%w: node %s, cluster %s; when it is up, run \"troupe token create\" there and join with --join; if that bootstrap was interrupted, its Consul registration expires after two minutes", ErrBegun, first.node, c.Name)
	}
	return nil, nil
}

// earliest is who registered first.
func earliest(all []beginner) (first beginner) {
	for _, b := range all {
		if first.id == "" || b.created < first.created {
			first = b
		}
	}
	return first
}

// enter registers this machine, not as a member yet, and returns the first
// answer that it stands in itself.
func (a *agent) enter(ctx context.Context, meta map[string]string) (all answer, err error) {
	if err := a.announce(ctx, meta); err != nil {
		return answer{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, seenWithin)
	defer cancel()
	for {
		all, err = a.read(ctx, blockingQuery, all.next, time.Second)
		switch {
		case err != nil:
			return answer{}, err
		case all.partial:
			return answer{}, a.blind()
		case all.own:
			return all, nil
		}
		select {
		case <-ctx.Done():
			return answer{}, a.unseen()
		case <-time.After(readEvery):
		}
	}
}

// announce registers the machine as one that is no member yet.
func (a *agent) announce(ctx context.Context, meta map[string]string) error {
	return a.put(ctx, &api.AgentServiceRegistration{
		ID: a.id(), Name: a.service(), Meta: meta,
		Check: &api.AgentServiceCheck{TTL: forget.String(), DeregisterCriticalServiceAfter: forget.String()},
	})
}

// blind is why an answer does not count that is not all there is.
func (a *agent) blind() error {
	return fmt.Errorf("some nodes of cluster %q are hidden by Consul: %w", a.config.Name, a.needs())
}

// hidden is why answers do not count that this machine is missing in for long.
func (a *agent) hidden() error {
	return fmt.Errorf("this node's registration was accepted by Consul but is not listed: %w, and the Consul agent's own token needs write permission for its node; the Consul agent's log shows what was denied", a.needs())
}

// unseen is hidden of one answer. It is no ErrRights: a Consul agent that did not
// reach its servers tries again after 15 to 30 seconds.
func (a *agent) unseen() error {
	return fmt.Errorf("the registration may take up to 30 seconds to appear: %v", a.hidden())
}

func passing(records []record) (members []membership.Member) {
	for _, r := range records {
		if r.Passing {
			members = append(members, r.Member)
		}
	}
	membership.Sort(members)
	return members
}
