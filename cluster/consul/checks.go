package consul

import (
	"slices"

	"github.com/hashicorp/consul/api"
)

// serfCheckID is the check with which Consul tracks whether one of its own agents is alive.
const serfCheckID = "serfHealth"

// ttlCheckID returns the ID that Consul gives to the only check of a registration.
func ttlCheckID(serviceID string) string { return "service:" + serviceID }

// isPassing reports whether a registered node is alive. Consul also returns every check of the
// Consul agent's host, such as its disk usage or maintenance mode, and those are ignored. The serf
// check counts, because a dead Consul agent cannot expire the TTLs that it holds.
func isPassing(e *api.ServiceEntry) bool {
	return !slices.ContainsFunc(e.Checks, func(c *api.HealthCheck) bool {
		relevant := c.CheckID == ttlCheckID(e.Service.ID) || c.CheckID == serfCheckID
		return relevant && c.Status == api.HealthCritical
	})
}
