package netproxy

import "github.com/troupe-sh/troupe/api/mesh"

// Sites reports which of the nodes' networks are at other sites of the WireGuard mesh.
type Sites interface {
	// WatchSites calls changed with the current value, and after each change until stop is called.
	// changed must not block or modify its argument.
	WatchSites(changed func(mesh.Sites)) (stop func())
}
