package e2e

import (
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/lab"
)

// Timeout is how long a test waits for a condition. It is far longer than any
// condition should take; test/bench measures speed.
const Timeout = 3 * time.Minute

// NewHost creates a host whose agent is not started yet.
func NewHost(t lab.TB, o lab.Options) *lab.Host {
	t.Helper()
	o.Settings = lab.SlowFailureDetection
	return lab.NewHost(t, o)
}

// Start starts a single-node cluster on an external containerd and loads images.
func Start(t lab.TB, images ...string) *lab.Host {
	t.Helper()
	return StartWith(t, lab.Options{Containerd: lab.StartContainerd(t)}, images...)
}

// StartWith starts a single-node cluster with the given options and loads images.
func StartWith(t lab.TB, o lab.Options, images ...string) *lab.Host {
	t.Helper()
	h := NewHost(t, o)
	h.Up()
	if len(images) > 0 {
		h.LoadImages(images...)
	}
	return h
}

// NewCluster creates a cluster without nodes. They join by token, unless the test calls
// [lab.Cluster.WithConsul]. Every agent gets the flags.
func NewCluster(t *testing.T, flags ...string) *lab.Cluster {
	t.Helper()
	c := lab.NewClusterWithoutConsul(t, flags...)
	c.Settings = lab.SlowElections
	return c
}

// StartCluster starts a cluster of server and worker nodes. Every agent gets the flags.
func StartCluster(t *testing.T, servers, workers int, flags ...string) *lab.Cluster {
	t.Helper()
	c := NewCluster(t, flags...)
	c.Start(servers, workers)
	return c
}

// NewDetectingCluster creates a cluster without nodes for a test of failure detection.
// timeouts are keys of the agent's "failure" setting, such as "silence: 3s, lease: 5s";
// the other keys keep their defaults.
func NewDetectingCluster(t *testing.T, timeouts string) *lab.Cluster {
	t.Helper()
	c := lab.NewClusterWithoutConsul(t)
	c.Settings = "failure: {" + timeouts + "}"
	return c
}

// StartDetectingCluster is [NewDetectingCluster] with its nodes started.
func StartDetectingCluster(t *testing.T, servers, workers int, timeouts string) *lab.Cluster {
	t.Helper()
	c := NewDetectingCluster(t, timeouts)
	c.Start(servers, workers)
	return c
}
