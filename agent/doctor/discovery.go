package doctor

import "context"

const discoveryCheck = "discovery"

// Discovery is the status of a running agent's node discovery.
type Discovery struct {
	Consul  string // the address; empty if the agent does not use Consul
	Failure string // the agent's description of its failure to use Consul
	Err     error  // the status could not be read
}

// Finding returns the result of the discovery check. A failure is only a warning, because the
// cluster works without Consul.
func (d Discovery) Finding() (f Finding) {
	switch {
	case d.Err != nil:
		f = unknown(probeError(d.Err))
	case d.Failure != "":
		f = warn("the agent "+d.Failure, "the agent keeps retrying; to stop using Consul, run: troupe up --detach --consul=")
	case d.Consul != "":
		f = ok("through the Node objects and Consul at " + d.Consul)
	default:
		f = ok("through the Node objects")
	}
	f.Check = discoveryCheck
	return f
}

func nodeDiscovery(_ context.Context, e *examination) Finding {
	if e.agent.Node == "" { // no agent responded, which the check "agent" reports
		return ok("not checked: needs a running agent")
	}
	return e.agent.Discovery.Finding()
}
