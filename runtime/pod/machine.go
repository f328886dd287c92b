package pod

import (
	"fmt"
	"net/netip"
	"path"
	"strings"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Machine describes the node that a pod runs on.
type Machine struct {
	Name          string
	Addrs         func() []netip.Addr  // the Node's current InternalIPs, at most one per family and IPv4 first; nil: none
	Memory        int64                // bytes; OOM scores are relative to it
	Allocatable   corev1.ResourceList  // the downward API's default for missing limits
	LogDir        string               // DATA/logs/pods
	ClusterDomain string               // the suffix of Services' DNS names
	ClusterDNS    netip.Addr           // invalid if there is no cluster DNS
	PIDs          int64                // the PID limit of each pod; 0 for none
	DNS           func() container.DNS // the host's current resolver configuration; may be nil

	// Services returns the current Services of a namespace. It may be nil.
	Services func(namespace string) ([]*corev1.Service, error)
	// Shared lists resources that every node may read, such as RuntimeClasses. It may be nil.
	Shared func(resources ...string) ([]api.Object, uint64, error)
	// DevicePlugins is the directory in which device plugins register. Empty means kubelet's.
	DevicePlugins string
	PodResources  string // the directory of the pod-resources API's socket; empty: kubelet's
	Confinement   Confinement
}

// runtimeHandler returns the handler of a RuntimeClass.
func (m Machine) runtimeHandler(class string) (string, error) {
	if m.Shared != nil {
		all, _, err := m.Shared(api.RuntimeClasses)
		if err != nil {
			return "", err
		}
		for _, o := range all {
			if c, ok := o.(*nodev1.RuntimeClass); ok && c.Name == class {
				return c.Handler, nil
			}
		}
	}
	return "", fmt.Errorf("RuntimeClass %q not found: create it, or re-create the pod without runtimeClassName", class)
}

// HostPath returns the location of a hostPath on this node. It redirects only kubelet's directories for device
// plugins and the pod-resources API, which manifests hard-code.
func (m Machine) HostPath(asked string) string {
	if rest, ok := strings.CutPrefix(path.Clean(asked)+"/", pluginapi.DevicePluginPath); ok && m.DevicePlugins != "" {
		return path.Join(m.DevicePlugins, rest)
	}
	if rest, ok := strings.CutPrefix(path.Clean(asked)+"/", "/var/lib/kubelet/pod-resources/"); ok && m.PodResources != "" {
		return path.Join(m.PodResources, rest)
	}
	return asked
}

func (m Machine) addrs() []netip.Addr {
	if m.Addrs == nil {
		return nil
	}
	return m.Addrs()
}

func (m Machine) dns() container.DNS {
	if m.DNS == nil {
		return container.DNS{}
	}
	return m.DNS()
}

func (m Machine) services(namespace string) ([]*corev1.Service, error) {
	if m.Services == nil {
		return nil, nil
	}
	return m.Services(namespace)
}

// LogDirOf returns the name of a pod's directory in Machine.LogDir.
func LogDirOf(p *corev1.Pod) string { return p.Namespace + "_" + p.Name + "_" + string(p.UID) }
