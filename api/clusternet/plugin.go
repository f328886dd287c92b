package clusternet

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/nodecondition"
)

// PluginNotReady begins the part of a Ready condition's message that reports a missing or invalid CNI
// configuration. The agent lists other causes before it.
const PluginNotReady = "container runtime network not ready: NetworkPluginNotReady: "

// AwaitsPlugin reports whether a node is not Ready only because it has no valid CNI configuration. Such
// a node has not failed: it starts pods on the host's network, and running pods keep their interfaces.
func AwaitsPlugin(n *corev1.Node) bool {
	c := nodecondition.Ready(n)
	return c.Status == corev1.ConditionFalse && strings.HasPrefix(c.Message, PluginNotReady)
}
