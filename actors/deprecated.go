package actors

import "github.com/troupe-sh/troupe/actors/kit/supervise"

// MachineDeps holds the dependencies of the node tree.
//
// Deprecated: Use [NodeDeps].
type MachineDeps = NodeDeps

// BetweenDeps holds the dependencies of the cluster tree.
//
// Deprecated: Use [ClusterDeps].
type BetweenDeps = ClusterDeps

// Machine returns the node tree.
//
// Deprecated: Use [Node].
func Machine(d NodeDeps, features ...supervise.Node) supervise.Node { return Node(d, features...) }

// Between returns the cluster tree.
//
// Deprecated: Use [Cluster].
func Between(d ClusterDeps) supervise.Node { return Cluster(d) }
