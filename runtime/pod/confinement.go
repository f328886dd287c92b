package pod

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	utilsysctl "k8s.io/component-helpers/node/util/sysctl"
	"k8s.io/kubernetes/pkg/security/apparmor"

	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Confinement is how a node confines containers. The zero value has Troupe's defaults.
type Confinement struct {
	// SeccompUnconfined runs containers that specify no seccomp profile without one, as kubelet does.
	SeccompUnconfined bool
	// RestrictSysctls rejects pods with sysctls other than the safe ones and UnsafeSysctls,
	// which are names or prefixes followed by *.
	RestrictSysctls bool
	UnsafeSysctls   []string
	// AppArmor is set if the host can enforce AppArmor profiles.
	AppArmor bool
}

// safeSysctls are those that kubelet always allows. Its own list is in a package that links
// the whole of kube-scheduler.
var safeSysctls = []string{
	"kernel.shm_rmid_forced",
	"net.ipv4.ip_local_port_range", "net.ipv4.ip_local_reserved_ports", "net.ipv4.ip_unprivileged_port_start", "net.ipv4.ping_group_range",
	"net.ipv4.tcp_fin_timeout", "net.ipv4.tcp_keepalive_intvl", "net.ipv4.tcp_keepalive_probes", "net.ipv4.tcp_keepalive_time",
	"net.ipv4.tcp_notsent_lowat", "net.ipv4.tcp_rmem", "net.ipv4.tcp_slow_start_after_idle", "net.ipv4.tcp_syncookies", "net.ipv4.tcp_wmem",
}

// Refuse returns why the node rejects a pod, with kubelet's reasons, or nil.
func (c Confinement) Refuse(p *corev1.Pod) *fit.Refusal {
	if c.RestrictSysctls && p.Spec.SecurityContext != nil {
		for _, s := range p.Spec.SecurityContext.Sysctls {
			if !c.allows(s.Name) {
				return &fit.Refusal{Reason: fit.SysctlForbidden, Message: fmt.Sprintf("forbidden sysctl: %q not allowlisted; add it to the node's --allowed-unsafe-sysctls", s.Name)}
			}
		}
	}
	if c.AppArmor {
		return nil
	}
	for _, list := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
		for i := range list {
			if profile := apparmor.GetProfile(p, &list[i]); profile != nil && profile.Type != corev1.AppArmorProfileTypeUnconfined {
				return &fit.Refusal{Reason: fit.AppArmor, Message: "Cannot enforce AppArmor: AppArmor is not enabled on the host; enable it and install apparmor_parser, or remove appArmorProfile"}
			}
		}
	}
	return nil
}

func (c Confinement) allows(sysctl string) bool {
	name := utilsysctl.NormalizeName(sysctl)
	return slices.Contains(safeSysctls, name) || slices.ContainsFunc(c.UnsafeSysctls, func(pattern string) bool {
		prefix, wildcard := strings.CutSuffix(utilsysctl.NormalizeName(pattern), "*")
		return name == prefix || wildcard && strings.HasPrefix(name, prefix)
	})
}

// appArmor is a container's profile in the form of [container.Security].
func appArmor(p *corev1.Pod, c *corev1.Container) string {
	switch profile := apparmor.GetProfile(p, c); {
	case profile == nil:
		return ""
	case profile.Type == corev1.AppArmorProfileTypeLocalhost && profile.LocalhostProfile != nil:
		return "localhost/" + *profile.LocalhostProfile
	default:
		return string(profile.Type)
	}
}

// SELinux is the label that a container asks for: its own options, or its pod's if those are empty.
func SELinux(p *corev1.Pod, c *corev1.Container) container.SELinux {
	var o corev1.SELinuxOptions
	if sc := c.SecurityContext; sc != nil && sc.SELinuxOptions != nil {
		o = *sc.SELinuxOptions
	}
	if sc := p.Spec.SecurityContext; o == (corev1.SELinuxOptions{}) && sc != nil && sc.SELinuxOptions != nil {
		o = *sc.SELinuxOptions
	}
	return container.SELinux{User: o.User, Role: o.Role, Type: o.Type, Level: o.Level}
}
