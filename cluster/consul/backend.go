package consul

// backend is the way in which Consul serves a query that waits for changes.
type backend int

const (
	// blockingQuery makes Consul's servers send the whole list to every watcher for each change.
	blockingQuery backend = iota
	// streaming sends only the change. Consul before 1.16 publishes a change before it commits
	// it, so a stream that starts in between never reflects that registration or ACL update.
	streaming
)

// maxNodesWithoutStreaming bounds the cost of blocking queries, which grows with the square of
// the cluster's size.
const maxNodesWithoutStreaming = 50

// backendFor chooses how the agents of a cluster with that many nodes watch Consul.
func backendFor(nodes int) backend {
	if nodes > maxNodesWithoutStreaming {
		return streaming
	}
	return blockingQuery
}
