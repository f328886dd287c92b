package ruleset

// preferLocalEndpoints makes a port with externalTrafficPolicy: Cluster pass external clients to this node's
// endpoints, if it has any. Their replies pass this node, so the clients need no masquerading.
func (p *Port) preferLocalEndpoints() {
	var local []Endpoint
	for _, e := range p.Any {
		if e.Local {
			local = append(local, e)
		}
	}
	if len(local) > 0 {
		p.Local = local
		p.prefersLocal = true
	}
}

// renderLocalPreference diverts external clients from the port's masquerading chain. Pods and the host stay in it.
func (e Env) renderLocalPreference(port Port, to Rules) {
	external := []Statement{FromMachine{Not: true}}
	if e.ClusterCIDR.IsValid() {
		external = append(external, From{Prefix: e.ClusterCIDR, Not: true})
	}
	to.prepend(maskedChain+port.Name, rule(append(external, Goto{localChain + port.Name})...))
}
