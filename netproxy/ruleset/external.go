package ruleset

import "slices"

// externalChain leaves connections to the node's own addresses untranslated.
const externalChain = "ext-"

// entry returns the first chain of a front.
func (port Port) entry(f Front) string {
	if slices.Contains(port.UnlessLocal, f.Addr) {
		return externalChain + port.Name
	}
	return port.firstChain(f.Way)
}

// renderExternal adds the chain for [Port.UnlessLocal]. All external IPs of a port have the same [Way].
func (port Port) renderExternal(to Rules) {
	if i := slices.IndexFunc(port.Fronts, func(f Front) bool { return slices.Contains(port.UnlessLocal, f.Addr) }); i >= 0 {
		to.Chains[externalChain+port.Name] = Chain{Rules: []Rule{rule(ToMachine{}, Return{}), rule(Goto{port.firstChain(port.Fronts[i].Way)})}}
	}
}
