// Package member tests node discovery and node-to-node messaging, with the real provider, membership
// and link, and a real Consul on loopback. It runs without the race detector, because protoactor's
// block list has data races. Troupe's own code is race-tested in its packages.
package member
