package composenet

import (
	"fmt"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api/composelabels"
)

// ContainerNameAnnotation of a service's NetworkPolicy is its container_name, in lower case.
const ContainerNameAnnotation = "compose.troupe.sh/container-name"

// checkContainerName refuses a policy whose container name another project has on one of its networks, because the
// two would share that name's connections. Services that already share a name only get a warning.
func (all *Networks) checkContainerName(policy *networkingv1.NetworkPolicy, members []*member, client Client) error {
	name := policy.Annotations[ContainerNameAnnotation]
	if name == "" || !composelabels.IsManaged(policy) || client.Aliases == nil {
		return nil
	}
	for _, m := range members {
		namesakes := filter(m.network.members, func(other *member) bool { return other != m && other.hasContainerName(name, client) })
		isOwn := func(other *member) bool { return other.namespace == m.namespace && other.project == m.project }
		rival := first(namesakes, func(other *member) bool { return !isOwn(other) })
		if rival == nil {
			continue
		}
		conflict := fmt.Errorf("project %s in namespace %s already has the container name %q on network %q: choose another container_name, or leave that network",
			rival.project, rival.namespace, name, displayName(m.label))
		if first(namesakes, isOwn) == nil {
			return conflict
		}
		client.Warn(conflict.Error())
	}
	return nil
}

// hasContainerName also recognizes the services of a client that does not set [ContainerNameAnnotation]. Their
// container name is among their aliases, in place of Docker's default name.
func (m *member) hasContainerName(name string, client Client) bool {
	if !composelabels.IsManaged(m.policy) { // a pod of "run" has no name
		return false
	}
	if recorded := m.policy.Annotations[ContainerNameAnnotation]; recorded != "" {
		return recorded == name
	}
	aliases := client.Aliases(m.namespace, m.policy.Name)
	isDefaultName := func(alias string) bool {
		return strings.HasPrefix(alias, m.project+"-") && strings.HasSuffix(alias, "-1")
	}
	if isDefaultName(name) {
		return slices.Contains(aliases, name)
	}
	return slices.Contains(aliases, name) && !slices.ContainsFunc(aliases, isDefaultName)
}
