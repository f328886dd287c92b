package api

import (
	"fmt"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// The directories from which container runtimes load CNI plugins. Troupe's built-in pod network reads neither.
const (
	CNIConfigDir = "/etc/cni/net.d"
	CNIBinDir    = "/opt/cni/bin"
)

// cniWarnings warns about the pod template of a DaemonSet that installs a CNI plugin, which is
// one that can write to a CNI directory of the host.
func cniWarnings(spec *corev1.PodSpec) []string {
	for i, v := range spec.Volumes {
		if v.HostPath == nil || !slices.Contains([]string{CNIConfigDir, CNIBinDir}, path.Clean(v.HostPath.Path)) {
			continue
		}
		for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
			if slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == v.Name && !m.ReadOnly }) {
				return []string{fmt.Sprintf("spec.template.spec.volumes[%d].hostPath: installing a CNI plugin in %s does not replace the built-in pod network and NetworkPolicies: that needs a cluster with --pod-network cni", i, v.HostPath.Path)}
			}
		}
	}
	return nil
}
