package netproxy

import "github.com/troupe-sh/troupe/netproxy/ruleset"

// HealthChecks is the port to what answers load balancers outside.
type HealthChecks interface {
	// Set says what is answered for a service, namespace/name, from now on. It does not wait.
	Set(service string, c ruleset.HealthCheck)
}
