package discovery

import (
	"slices"

	"github.com/troupe-sh/troupe/cluster/membership"
)

// merge returns the members, sorted, and the TLS addresses at which to look for a server.
// The directory is an optional external list of members, such as Consul.
//
// Each name and address goes to the first source that has it: this node, the reachable Nodes,
// the directory, then the unreachable Nodes. A reachable Node overrides the directory because
// its agent has published the address over an authenticated connection.
func merge(self membership.Member, directoryMembers []membership.Member, nodes []node) (members []membership.Member, servers []string) {
	directory := make(map[string]membership.Member, len(directoryMembers))
	for _, m := range directoryMembers {
		directory[m.Node] = m
	}
	var reachable, unreachable []membership.Member
	for _, n := range nodes {
		m := n.member(self.Cluster)
		if entry := directory[n.name]; confirms(entry, m) {
			m = entry // which also has Version and Outside
		}
		if n.unreachable {
			unreachable = append(unreachable, m)
		} else {
			reachable = append(reachable, m)
		}
	}
	names, addresses := map[string]bool{}, map[string]bool{}
	var confirmed []membership.Member
	for _, m := range slices.Concat([]membership.Member{self}, reachable, directoryMembers, unreachable) {
		if names[m.Node] || addresses[m.Address] {
			continue
		}
		names[m.Node], addresses[m.Address] = true, true
		members = append(members, m)
		if confirms(directory[m.Node], m) {
			confirmed = append(confirmed, m)
		}
	}
	// The directory knows first which servers are alive. Its overridden entries come last: after
	// all servers have moved, the outdated Nodes still look reachable.
	servers = serverTLSAddresses(slices.Concat(confirmed, members, directoryMembers))
	membership.Sort(members)
	return members, servers
}

// confirms reports whether a directory entry agrees with m. A new server has its role in the
// directory before its Node shows it.
func confirms(entry, m membership.Member) bool {
	sameAddresses := entry.Address == m.Address && entry.TLS == m.TLS
	lacksRole := m.Is(membership.Server) && !entry.Is(membership.Server)
	return entry.Machine == m.Machine && sameAddresses && !lacksRole
}

// serverTLSAddresses returns the distinct TLS addresses of the servers in members, in order.
func serverTLSAddresses(members []membership.Member) (servers []string) {
	for _, m := range members {
		if m.Is(membership.Server) && m.TLS != "" && !slices.Contains(servers, m.TLS) {
			servers = append(servers, m.TLS)
		}
	}
	return servers
}
