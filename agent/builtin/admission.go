package builtin

import (
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/settings"
)

// AdmissionOnly returns [All] features, reduced to their admission checks. It is for an agent that serves
// the API but runs on no real host, as in "troupe check".
func AdmissionOnly(a *agent.Agent, s *settings.Settings) (only agent.Features) {
	for _, f := range All(Host{Agent: a, Settings: s, Peers: struct{ Peers }{}}) { // a stub: admission never calls Peers
		only = append(only, agent.Feature{Admission: f.Admission})
	}
	return only
}
