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

// Machine is what the rules have to know of the machine that a pod runs on.
type Machine struct {
	Name          string
	Addrs         func() []netip.Addr  // the Node's current InternalIPs, at most one per family and IPv4 first; nil: none
	Memory        int64                // bytes: OOM scores are shares of it
	Allocatable   corev1.ResourceList  // of the Node: the limits of what has none
	LogDir        string               // DATA/logs/pods
	ClusterDomain string               // that the names of services end in
	ClusterDNS    netip.Addr           // answers for it; invalid: nobody does
	PIDs          int64                // the limit of a pod; 0: none
	DNS           func() container.DNS // its own resolvers, as they are now; nil: none

	// Services are those of a namespace, as they are now; nil: none.
	Services func(namespace string) ([]*corev1.Service, error)
	// Shared are the objects of resources that every machine may read; nil: none.
	Shared func(resources ...string) ([]api.Object, uint64, error)
	// DevicePlugins is the folder where they register; empty: kubelet's.
	DevicePlugins string
	PodResources  string // the directory of the pod-resources API's socket; empty: kubelet's
	Confinement   Confinement
}

// handler is that of a RuntimeClass.
func (m Machine) handler(class string) (string, error) {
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

// HostPath is where a path that a pod mounts is on this machine: the same, but for
// kubelet's directories for device plugins and the pod-resources API, which manifests name.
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

// LogDirOf is where a pod's logs are, below Machine.LogDir.
func LogDirOf(p *corev1.Pod) string { return p.Namespace + "_" + p.Name + "_" + string(p.UID) }
