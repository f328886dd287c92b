package netproxy

import "github.com/troupe-sh/troupe/netproxy/ruleset"

// HealthChecks serves the healthCheckNodePort of Services to external load balancers.
type HealthChecks interface {
	// Set updates the health check of a Service, given as namespace/name. It does not block.
	Set(service string, c ruleset.HealthCheck)
}
