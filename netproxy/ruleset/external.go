package ruleset

import "slices"

// externalChain is the name prefix of the chain for a Service port's external IPs in [Port.UnlessLocal].
// If the node itself has such an IP, the chain leaves the connection to the host. Otherwise it continues
// with the port's usual chain.
const externalChain = "ext-"

// entryChain returns the first chain for connections to a frontend (an address and port of a Service).
func (port Port) entryChain(f Front) string {
	if slices.Contains(port.UnlessLocal, f.Addr) {
		return externalChain + port.Name
	}
	return port.firstChain(f.Way)
}

// renderExternal adds the chain for [Port.UnlessLocal]. All external IPs of a port have the same
// traffic policy ([Way]), so the first one decides where the chain continues.
func (port Port) renderExternal(to Rules) {
	i := slices.IndexFunc(port.Fronts, func(f Front) bool { return slices.Contains(port.UnlessLocal, f.Addr) })
	if i < 0 {
		return
	}
	to.Chains[externalChain+port.Name] = Chain{Rules: []Rule{
		rule(ToMachine{}, Return{}), // the node itself has the address
		rule(Goto{port.firstChain(port.Fronts[i].Way)}),
	}}
}
