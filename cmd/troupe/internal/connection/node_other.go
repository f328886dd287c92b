//go:build !linux

package connection

// thisNode returns the zero value, because only a Linux host can be a node.
func thisNode(string) localNode { return localNode{} }
