package scrape

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/discovery"
)

const (
	// pathLabel is the prefix for the path of a metrics endpoint. It is empty unless the target is proxied.
	pathLabel = "__meta_troupe_path"
	// stateLabel is "true" for the one target from which to scrape /metrics/state.
	stateLabel = "__meta_troupe_state"
)

// addressType is a value of the query parameter "servers": the addresses at which the client reaches the servers.
type addressType string

const (
	internalAddresses addressType = "internal"
	publicAddresses   addressType = "public"
)

// targetGroup is an entry of Prometheus' HTTP service discovery.
type targetGroup struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

func directTarget(node, address string) targetGroup {
	return targetGroup{Targets: []string{address}, Labels: map[string]string{"node": node, pathLabel: ""}}
}

func proxiedTarget(node, proxyAddress string) targetGroup {
	t := directTarget(node, proxyAddress)
	t.Labels[pathLabel] = "/api/v1/nodes/" + node + "/proxy"
	return t
}

// targets lists every node for Prometheus. Without the parameter "servers", the client may be
// unable to reach any other server, so this one is the proxy for all nodes.
func (c Config) targets(w http.ResponseWriter, r *http.Request) {
	addresses := addressType(r.URL.Query().Get("servers"))
	switch addresses {
	case "", internalAddresses, publicAddresses:
	default:
		http.Error(w, fmt.Sprintf("invalid parameter servers=%q: use %s or %s", addresses, internalAddresses, publicAddresses), http.StatusBadRequest)
		return
	}
	state := c.Replica().Snapshot()
	var nodes []string
	for _, n := range state.List("nodes", "") {
		nodes = append(nodes, n.Key.Name)
	}
	var all []targetGroup
	if addresses == "" || c.Leader == nil {
		all = targetsThrough(c.Node, map[string]string{c.Node: r.Host}, nodes)
	} else {
		all = c.redundantTargets(r.Host, serversAt(addresses, discovery.ServerEndpoints(state, c.Log)), nodes)
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(all) // fails only if the client has disconnected
}

// serversAt returns the addresses of a type, by node.
func serversAt(addresses addressType, servers []discovery.ServerEndpoint) map[string]string {
	direct := map[string]string{}
	for _, s := range servers {
		switch {
		case addresses == publicAddresses && s.Public.IsValid():
			direct[s.Node] = s.Public.String()
		case addresses == internalAddresses || mesh.IsPublic(s.Internal.Addr()):
			direct[s.Node] = s.Internal.String()
		}
	}
	return direct
}

// redundantTargets returns the targets for a client that queries several servers. direct has the servers' addresses.
// The leader is the proxy for the other nodes, because it is known to be up and all servers agree on it.
// Prometheus merges their identical lists, so it scrapes each node once.
func (c Config) redundantTargets(host string, direct map[string]string, nodes []string) []targetGroup {
	if direct[c.Node] == "" {
		direct[c.Node] = host
	}
	leader, proxy := c.Leader(), c.Node
	if direct[leader] != "" {
		proxy = leader
	}
	replicaIsCurrent := leader != ""
	all := targetsThrough(proxy, direct, nodes)
	for i, node := range nodes {
		all[i].Labels[stateLabel] = strconv.FormatBool(node == proxy && replicaIsCurrent)
	}
	return all
}

// targetsThrough returns a target for each node: at its address in direct, or else through the node proxy.
func targetsThrough(proxy string, direct map[string]string, nodes []string) []targetGroup {
	all := make([]targetGroup, len(nodes))
	for i, node := range nodes {
		if address, ok := direct[node]; ok {
			all[i] = directTarget(node, address)
		} else {
			all[i] = proxiedTarget(node, direct[proxy])
		}
	}
	return all
}
