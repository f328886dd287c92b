package config

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	kubelet "k8s.io/kubelet/pkg/apis"
)

// The limits of a join request. One taint is left for --cloud-provider.
const (
	maxNodeLabels = 64
	maxNodeTaints = 63
	maxProviderID = 2048
)

// Node configures this node's Node object; see docs/operate/clouds.md.
type Node struct {
	Labels        string `json:"labels,omitempty" flag:"node-label" format:"node-labels" list:"true" doc:"Comma-separated KEY=VALUE labels that the agent sets on this node whenever it starts; the flag can be repeated"`
	Taints        string `json:"taints,omitempty" flag:"node-taint" format:"node-taints" list:"true" doc:"Comma-separated KEY[=VALUE]:EFFECT taints with which this node registers; they are not added to an existing node. The flag can be repeated"`
	ExternalIPs   string `json:"externalIPs,omitempty" flag:"node-external-ip" format:"external-ips" list:"true" doc:"Comma-separated public IP addresses of this node, which become its ExternalIPs (IPv6 only in a dual-stack cluster); LoadBalancer Services and Ingresses publish them"`
	ProviderID    string `json:"providerID,omitempty" flag:"provider-id" format:"provider-id" doc:"ID by which a cloud identifies this node, such as aws:///eu-west-1a/i-0123456789; it cannot be changed once the node has one"`
	CloudProvider string `json:"cloudProvider,omitempty" flag:"cloud-provider" enum:"external" doc:"Set to external if a cloud controller manager initializes this node and sets its addresses; a new node is tainted until then"`
}

// ImageCredentialProvider configures kubelet's credential provider plugins; see docs/apps/images.md.
type ImageCredentialProvider struct {
	Config string `json:"config,omitempty" flag:"image-credential-provider-config" format:"path" doc:"Kubernetes CredentialProviderConfig file, or a directory of such files, that lists the plugins for image registries"`
	BinDir string `json:"binDir,omitempty" flag:"image-credential-provider-bin-dir" format:"path" doc:"Directory that contains the image credential provider plugins"`
}

// agentLabels always have the values that the agent detects.
var agentLabels = []string{corev1.LabelHostname, corev1.LabelOSStable, corev1.LabelArchStable, kubelet.LabelOS, kubelet.LabelArch}

// NodeLabels parses the value of --node-label.
func NodeLabels(text string) (labels map[string]string, err error) {
	items := List(text)
	if len(items) > maxNodeLabels {
		return nil, fmt.Errorf("%d labels: at most %d are allowed", len(items), maxNodeLabels)
	}
	for _, item := range items {
		key, value, found := strings.Cut(item, "=")
		if !found {
			return nil, fmt.Errorf("%q is not a label: use KEY=VALUE", item)
		}
		if errs := slices.Concat(validation.IsQualifiedName(key), validation.IsValidLabelValue(value)); len(errs) > 0 {
			return nil, fmt.Errorf("%q is not a valid label: %s", item, errs[0])
		}
		switch earlier, repeated := labels[key]; {
		case repeated && earlier != value:
			return nil, fmt.Errorf("label %s has two values, %q and %q", key, earlier, value)
		case slices.Contains(agentLabels, key):
			return nil, fmt.Errorf("label %s is set by the agent: remove it", key)
		case isKubernetesKey(key) && !kubelet.IsKubeletLabel(key):
			return nil, fmt.Errorf(`a node cannot set the label %s on itself: use another prefix, or run "troupe label nodes NAME %s" once it has registered`, key, item)
		}
		if labels == nil {
			labels = map[string]string{}
		}
		labels[key] = value
	}
	return labels, nil
}

func isKubernetesKey(key string) bool {
	prefix, _, found := strings.Cut(key, "/")
	return found && (strings.HasSuffix("."+prefix, ".kubernetes.io") || strings.HasSuffix("."+prefix, ".k8s.io"))
}

var taintEffects = []corev1.TaintEffect{corev1.TaintEffectNoSchedule, corev1.TaintEffectPreferNoSchedule, corev1.TaintEffectNoExecute}

// NodeTaints parses the value of --node-taint.
func NodeTaints(text string) (taints []corev1.Taint, err error) {
	items := List(text)
	if len(items) > maxNodeTaints {
		return nil, fmt.Errorf("%d taints: at most %d are allowed", len(items), maxNodeTaints)
	}
	for _, item := range items {
		pair, effect, _ := strings.Cut(item, ":")
		key, value, _ := strings.Cut(pair, "=")
		taint := corev1.Taint{Key: key, Value: value, Effect: corev1.TaintEffect(effect)}
		if !slices.Contains(taintEffects, taint.Effect) {
			return nil, fmt.Errorf("%q is not a taint: use KEY[=VALUE]:EFFECT, with the effect NoSchedule, PreferNoSchedule or NoExecute", item)
		}
		if errs := slices.Concat(validation.IsQualifiedName(key), validation.IsValidLabelValue(value)); len(errs) > 0 {
			return nil, fmt.Errorf("%q is not a valid taint: %s", item, errs[0])
		}
		if slices.ContainsFunc(taints, func(t corev1.Taint) bool { return t.MatchTaint(&taint) }) {
			return nil, fmt.Errorf("taint %s:%s is listed twice", key, effect)
		}
		taints = append(taints, taint)
	}
	return taints, nil
}

// ExternalIPs parses the value of --node-external-ip.
func ExternalIPs(text string) (all []netip.Addr, err error) {
	for _, item := range List(text) {
		addr, err := netip.ParseAddr(item)
		switch {
		case err != nil || addr.Is4In6():
			return nil, fmt.Errorf("%q is not an IP address such as 203.0.113.1", item)
		case !addr.IsGlobalUnicast() || addr.Zone() != "":
			return nil, fmt.Errorf("%s: clients cannot reach this address", item)
		case !slices.Contains(all, addr):
			all = append(all, addr)
		}
	}
	return all, nil
}

func checkProviderID(id string) error {
	unprintable := func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }
	if len(id) > maxProviderID || strings.TrimSpace(id) != id || strings.ContainsFunc(id, unprintable) {
		return fmt.Errorf("%s must be at most %d printable characters, without spaces at either end", quoteShort(id), maxProviderID)
	}
	return nil
}

func (c *Config) completeNode() error {
	if c.Node.CloudProvider != "" && c.Node.ExternalIPs != "" {
		return errors.New("--node-external-ip: with --cloud-provider, the cloud controller manager sets the node's external addresses: remove one of the two")
	}
	external, err := ExternalIPs(c.Node.ExternalIPs)
	if err != nil {
		return fmt.Errorf("--node-external-ip: %w", err)
	}
	for _, r := range c.ranges() {
		if i := slices.IndexFunc(external, r.cidr.Contains); i >= 0 {
			return fmt.Errorf("--node-external-ip: %s is in %s, which the cluster uses for pods or Services", external[i], r.cidr)
		}
	}
	if p := c.LoopbackAPIPort; p != 0 && slices.Contains([]int{c.Port, c.KubeletPort}, p) {
		return fmt.Errorf("--loopback-api-port: %d is already the value of --port or --kubelet-port: choose another port, such as 7445", p)
	}
	if p := c.ImageCredentialProvider; (p.Config == "") != (p.BinDir == "") {
		return errors.New("--image-credential-provider-config and --image-credential-provider-bin-dir must be set together")
	}
	return nil
}
