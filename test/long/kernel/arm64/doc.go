// Package arm64 tests an emulated arm64 node in a cluster with an amd64 server. "make kernel PART=arm64" runs it.
package arm64
