package machine

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	cloudapi "k8s.io/cloud-provider/api"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/nodeaddress"
	"github.com/troupe-sh/troupe/runtime/host"
)

// Registration is what the agent's settings specify for the Node.
type Registration struct {
	// Labels are set once after each start. Enforcing them would conflict with a cloud controller
	// manager, which reconciles the topology labels.
	Labels        map[string]string
	Taints        []corev1.Taint // only of a Node that does not exist yet
	ProviderID    string         // only of a Node that has none
	ExternalIPs   []netip.Addr
	ExternalCloud bool // a cloud controller manager owns the addresses after the agent's InternalIPs
}

// register returns n with the settings of the Registration, or nil if there is nothing to write.
// It returns a Node only once for each check, so that a refusal does not hold the status back.
func (s *state) register(n *corev1.Node) *corev1.Node {
	r := s.config.Registration
	s.labelsApplied = s.labelsApplied || containsAll(n.Labels, r.Labels)
	nodeIP := n.Annotations[cloudapi.AnnotationAlphaProvidedIPAddr]
	if !r.ExternalCloud {
		nodeIP = ""
	} else if s.facts.Addr.IsValid() {
		// Without IPv6: a cloud controller rejects a node if it does not know every address in the annotation.
		nodeIP = s.facts.Addr.String()
	}
	lacksProviderID := n.Spec.ProviderID == "" && r.ProviderID != ""
	upToDate := s.labelsApplied && !lacksProviderID && nodeIP == n.Annotations[cloudapi.AnnotationAlphaProvidedIPAddr]
	if s.registerTried || upToDate {
		return nil
	}
	s.registerTried = true
	n = n.DeepCopy()
	if !s.labelsApplied {
		n.Labels = mergeInto(n.Labels, r.Labels)
	}
	if lacksProviderID {
		n.Spec.ProviderID = r.ProviderID
	}
	delete(n.Annotations, cloudapi.AnnotationAlphaProvidedIPAddr)
	if nodeIP != "" {
		metav1.SetMetaDataAnnotation(&n.ObjectMeta, cloudapi.AnnotationAlphaProvidedIPAddr, nodeIP)
	}
	return n
}

// addresses returns the status.addresses that n should have.
func (s *state) addresses(n *corev1.Node) (all []corev1.NodeAddress) {
	var mesh6, host6 netip.Addr
	if s.config.MeshAddress.IsValid() {
		mesh6 = mesh.Address(s.podCIDR6(n))
	}
	if s.facts.Addr.IsValid() { // IPv4 must stay the primary family
		host6 = s.facts.Addr6
	}
	for _, addr := range []netip.Addr{s.config.MeshAddress, s.facts.Addr, mesh6, host6} {
		if addr.IsValid() {
			all = append(all, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: addr.String()})
		}
	}
	for _, addr := range s.config.Registration.ExternalIPs {
		if addr.Is4() || s.config.Network.DualStack() {
			all = append(all, corev1.NodeAddress{Type: corev1.NodeExternalIP, Address: addr.String()})
		}
	}
	if s.config.Registration.ExternalCloud {
		// The agent's own earlier entries are the mesh addresses and the first other InternalIP. The remaining entries
		// belong to the cloud controller manager, and are kept.
		fromCloud := nodeaddress.Without(n.Status.Addresses, nodeaddress.OfAgent(n))
		if host6.IsValid() { // it replaces the first IPv6 InternalIP
			previous := corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: nodeaddress.Host(n, clusternet.IPv6).String()}
			fromCloud = nodeaddress.Without(fromCloud, []corev1.NodeAddress{previous})
		}
		all = nodeaddress.Prepend(all, fromCloud)
	}
	if !slices.ContainsFunc(all, func(a corev1.NodeAddress) bool { return a.Type == corev1.NodeHostName }) {
		all = append(all, corev1.NodeAddress{Type: corev1.NodeHostName, Address: s.config.Node})
	}
	return all
}

// ignoredSettings returns a warning about the settings that the existing Node n cannot take. It
// returns false if there are none.
func (r Registration) ignoredSettings(n *corev1.Node, dualStack bool) (host.Warning, bool) {
	var ignored, missing []string
	if i := slices.IndexFunc(r.ExternalIPs, netip.Addr.Is6); i >= 0 && !dualStack {
		ignored = append(ignored, fmt.Sprintf("--node-external-ip %s is ignored, because the cluster has no IPv6 ranges: remove the address, or make the cluster dual-stack", r.ExternalIPs[i]))
	}
	if r.ProviderID != "" && n.Spec.ProviderID != "" && n.Spec.ProviderID != r.ProviderID {
		ignored = append(ignored, fmt.Sprintf("--provider-id %s is ignored, because the node's provider ID %s cannot be changed: correct the setting, or remove the node and add it again", r.ProviderID, n.Spec.ProviderID))
	}
	for _, t := range r.Taints {
		initialized := t.Key == cloudapi.TaintExternalCloudProvider && n.Spec.ProviderID != "" // the cloud controller manager has removed its taint
		if !initialized && !slices.ContainsFunc(n.Spec.Taints, func(o corev1.Taint) bool { return o.MatchTaint(&t) && o.Value == t.Value }) {
			missing = append(missing, t.ToString())
		}
	}
	if len(missing) > 0 {
		ignored = append(ignored, fmt.Sprintf(`the taints of --node-taint and --cloud-provider apply only when a node registers: to add them, run "troupe taint nodes %s --overwrite %s"`, n.Name, strings.Join(missing, " ")))
	}
	return host.Warning{Reason: "NodeSettingIgnored", Message: strings.Join(ignored, "; ")}, len(ignored) > 0
}
