package membership

import "github.com/asynkron/protoactor-go/cluster"

// Listed is a member as protoactor knows it.
type Listed struct {
	*cluster.Member
	Server bool
}

// Topology passes a [Provider]'s members to protoactor. The zero value has no members.
//
// Protoactor's member list gets only the servers, because each update of that list takes time
// and memory that are quadratic in its length. Its one effect here is to close the connection
// to a member that has left, which Topology does for the other members.
type Topology struct {
	workers map[string]*cluster.Member // by ID
}

// Update replaces the members and publishes [Changed]. Calls must not overlap.
func (t *Topology) Update(c *cluster.Cluster, members []Listed) {
	var servers cluster.Members
	left := t.workers // the loop removes those that are still members
	workers := make(map[string]*cluster.Member, len(members))
	for _, m := range members {
		delete(left, m.Id)
		if m.Server {
			servers = append(servers, m.Member)
		} else {
			workers[m.Id] = m.Member
		}
	}
	t.workers = workers
	c.MemberList.UpdateClusterTopology(servers)
	for _, m := range left {
		c.MemberList.TerminateMember(m)
	}
	c.ActorSystem.EventStream.Publish(Changed{})
}
