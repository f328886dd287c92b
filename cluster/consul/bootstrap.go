package consul

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/troupe-sh/troupe/cluster/membership"
)

// listingTimeout is how long a registration can take to appear in the catalog. A Consul agent syncs it
// immediately if the Consul servers are healthy.
const listingTimeout = 10 * time.Second

// founder is a node that is about to bootstrap the cluster.
type founder struct {
	id      string // of its Consul registration
	node    string
	created uint64 // Consul's Raft index at registration; lower is earlier
}

// configError reports an invalid [Config], such as one with a missing file.
type configError struct{ error }

func (e configError) Unwrap() error { return e.error }

// IsMisconfigured reports whether an error of [Find] or [Begin] persists until an administrator
// corrects this node's settings or its ACL policy.
func IsMisconfigured(err error) bool {
	_, invalid := errors.AsType[configError](err)
	return invalid || errors.Is(err, ErrRights)
}

// Find returns the members that are registered under the cluster's name, for a node that is about to
// join. They are not authenticated, and can belong to several clusters (Member.Cluster). Of c.Self,
// only Machine is needed.
//
// Consul returns an empty list to a token without permissions. Find therefore registers this node
// first, and accepts only a response that includes it.
func Find(ctx context.Context, c Config) ([]membership.Member, error) {
	a, err := newAgentClient(c)
	if err != nil {
		return nil, configError{err}
	}
	defer a.close() // Consul allows 200 connections per client address
	defer a.deregister(context.WithoutCancel(ctx))
	all, err := a.announceAndList(ctx, nil)
	return healthyMembers(all.records), err
}

// ErrBegun means that another node is about to bootstrap the cluster.
var ErrBegun = errors.New("another node is bootstrapping the cluster")

// Begin is [Find] for a node that is about to bootstrap the cluster. If there are no members, the node
// stays registered, so that the later of two concurrent calls fails with [ErrBegun]. c.Self also needs
// Node.
func Begin(ctx context.Context, c Config) (members []membership.Member, err error) {
	a, err := newAgentClient(c)
	if err != nil {
		return nil, configError{err}
	}
	defer a.close()
	defer func() {
		if err != nil || len(members) > 0 {
			_ = a.deregister(context.WithoutCancel(ctx)) // otherwise it expires
		}
	}()
	all, err := a.announceAndList(ctx, map[string]string{metaFounder: c.Self.Node})
	if err != nil {
		return nil, err
	}
	members = healthyMembers(all.records)
	if len(members) > 0 {
		return members, nil
	}
	if first := earliest(all.founders); first.id != a.id() {
		return nil, fmt.Errorf("%w: node %s, cluster %s; when it is up, run \"troupe token create\" there and join with --join; if that bootstrap was interrupted, its Consul registration expires after two minutes", ErrBegun, first.node, c.Name)
	}
	return nil, nil
}

// earliest returns the founder that registered first.
func earliest(all []founder) (first founder) {
	for _, b := range all {
		if first.id == "" || b.created < first.created {
			first = b
		}
	}
	return first
}

// announceAndList announces this node, and returns the first listing that includes it.
func (a *agentClient) announceAndList(ctx context.Context, meta map[string]string) (all listing, err error) {
	if err := a.announce(ctx, meta); err != nil {
		return listing{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()
	for {
		all, err = a.read(ctx, blockingQuery, all.nextIndex, time.Second)
		switch {
		case err != nil:
			return listing{}, err
		case all.filteredByACLs:
			return listing{}, a.filteredError()
		case all.includesSelf:
			return all, nil
		}
		select {
		case <-ctx.Done():
			return listing{}, a.notYetListedError()
		case <-time.After(readEvery):
		}
	}
}

// announce registers this node without making it a member.
func (a *agentClient) announce(ctx context.Context, meta map[string]string) error {
	return a.put(ctx, &api.AgentServiceRegistration{
		ID: a.id(), Name: a.service(), Meta: meta,
		Check: &api.AgentServiceCheck{TTL: deregisterAfter.String(), DeregisterCriticalServiceAfter: deregisterAfter.String()},
	})
}

// filteredError reports a listing that ACLs have filtered.
func (a *agentClient) filteredError() error {
	return fmt.Errorf("some nodes of cluster %q are hidden by Consul: %w", a.config.Name, a.aclError())
}

// unlistedError reports that the listings have lacked this node for listingTimeout.
func (a *agentClient) unlistedError() error {
	return fmt.Errorf("this node's registration was accepted by Consul but is not listed: %w, and the Consul agent's own token needs write permission for its node; the Consul agent's log shows what was denied", a.aclError())
}

// notYetListedError is unlistedError for a single attempt. It does not wrap ErrRights, because a
// Consul agent that could not reach its servers retries after 15 to 30 seconds.
func (a *agentClient) notYetListedError() error {
	return fmt.Errorf("the registration may take up to 30 seconds to appear: %v", a.unlistedError())
}

func healthyMembers(records []record) (members []membership.Member) {
	for _, r := range records {
		if r.Passing {
			members = append(members, r.Member)
		}
	}
	membership.Sort(members)
	return members
}
