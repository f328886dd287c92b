package convert

import (
	"maps"
	"regexp"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
)

// startOrder lists each service after its dependencies, and otherwise by name. compose-go has rejected cycles.
func startOrder(services types.Services) (order []string) {
	visited := map[string]bool{}
	var visit func(name string)
	visit = func(name string) {
		config, enabled := services[name]
		if !enabled || visited[name] {
			return
		}
		visited[name] = true
		for _, dependency := range sortedKeys(config.DependsOn) {
			visit(dependency)
		}
		order = append(order, name)
	}
	for _, name := range sortedKeys(services) {
		visit(name)
	}
	return order
}

func (s *service) setDependencies() {
	for _, name := range sortedKeys(s.config.DependsOn) {
		if _, enabled := s.project.Services[name]; enabled {
			d := s.config.DependsOn[name]
			changesIP := d.Condition != types.ServiceConditionCompletedSuccessfully && !s.clusterIPs.Has(name)
			forAddress := !d.Restart && changesIP && s.resolvesOnce()
			s.result.DependsOn = append(s.result.DependsOn, Dependency{
				Service: name, Condition: d.Condition, Required: d.Required,
				Restart: d.Restart || forAddress, RestartIsForAddress: forAddress,
			})
		}
	}
}

var staticProxies = regexp.MustCompile(`nginx|openresty|haproxy`)

// resolvesOnce reports whether the service seems to be a proxy that looks up its backends only when it starts. That
// works in Docker, where a re-created container usually gets its old address.
func (s *service) resolvesOnce() bool {
	return staticProxies.MatchString(s.name) || staticProxies.MatchString(s.config.Image)
}

// anyService reports whether a service matches. It includes disabled services, so that the choice of profiles does
// not change a workload's kind.
func (c *converter) anyService(matches func(types.ServiceConfig) bool) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(c.project.AllServices())), matches)
}

// awaitedWith reports whether another service depends on this one with the condition.
func (s *service) awaitedWith(condition string) bool {
	return s.anyService(func(other types.ServiceConfig) bool { return other.DependsOn[s.config.Name].Condition == condition })
}
