package doctor

import (
	"context"
	"slices"
	"sync"
)

// AddressesCheck is the name of the check that compares the cluster's ranges with the host's networks.
const AddressesCheck = "addresses"

// agentChecks are about the agent itself, which reports such problems when it starts.
var agentChecks = []string{"firewall", rulesCheck, "names", "socket", "data", discoveryCheck, "agent"}

// Preflight runs the checks of the host concurrently. It returns those that fail, and the
// warnings about overlapping addresses and a user namespace.
func Preflight(ctx context.Context, p Probe, s Subject) []Finding {
	e := &examination{Probe: p, Subject: s}
	findings := make([]Finding, len(checks))
	var running sync.WaitGroup
	for i, c := range checks {
		// These two only warn, so they are not worth loading kernel modules or writing to the disk.
		hasSideEffects := c.name == queueCheck || c.name == volumesCheck
		if !slices.Contains(agentChecks, c.name) && !hasSideEffects {
			running.Go(func() { findings[i] = c.run(ctx, e) })
		}
	}
	running.Wait()
	return slices.DeleteFunc(findings, func(f Finding) bool {
		relevantWarning := f.Status == Warn && (f.Check == AddressesCheck || f.Check == userNamespaceCheck)
		return f.Status != Fail && !relevantWarning
	})
}

// Addresses runs only the check [AddressesCheck].
func Addresses(ctx context.Context, p Probe, s Subject) Finding {
	return check{AddressesCheck, addresses}.run(ctx, &examination{Probe: p, Subject: s})
}
