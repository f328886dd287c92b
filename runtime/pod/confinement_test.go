package pod

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

func podWithSecurity(p *corev1.PodSecurityContext, c *corev1.SecurityContext) *corev1.Pod {
	return &corev1.Pod{Spec: corev1.PodSpec{SecurityContext: p, Containers: []corev1.Container{{Name: "c", SecurityContext: c}}}}
}

// Confinement is a node's security settings and capabilities. want is kubelet's reason for the rejection, or empty.
func TestWhichPodsANodeRejects(t *testing.T) {
	sysctl := func(name string) *corev1.Pod {
		return podWithSecurity(&corev1.PodSecurityContext{Sysctls: []corev1.Sysctl{{Name: name, Value: "1"}}}, nil)
	}
	profile := func(kind corev1.AppArmorProfileType) *corev1.Pod {
		return podWithSecurity(nil, &corev1.SecurityContext{AppArmorProfile: &corev1.AppArmorProfile{Type: kind}})
	}
	restricted := Confinement{RestrictSysctls: true, UnsafeSysctls: []string{"kernel.msg*", "net.core.somaxconn"}}
	for name, c := range map[string]struct {
		node Confinement
		pod  *corev1.Pod
		want string
	}{
		"any sysctl by default":         {Confinement{}, sysctl("net.ipv4.ip_forward"), ""},
		"a safe sysctl":                 {restricted, sysctl("net/ipv4/tcp_syncookies"), ""},
		"a sysctl that is safe in 1.37": {restricted, sysctl("net.ipv4.tcp_notsent_lowat"), ""},
		"a listed sysctl":               {restricted, sysctl("net.core.somaxconn"), ""},
		"a sysctl by prefix":            {restricted, sysctl("kernel.msgmax"), ""},
		"a name is no prefix":           {restricted, sysctl("net.core.somaxconn2"), "SysctlForbidden"},
		"an unsafe sysctl":              {restricted, sysctl("net.ipv4.ip_forward"), "SysctlForbidden"},
		"a profile without AppArmor":    {Confinement{}, profile(corev1.AppArmorProfileTypeRuntimeDefault), "AppArmor"},
		"Unconfined without AppArmor":   {Confinement{}, profile(corev1.AppArmorProfileTypeUnconfined), ""},
		"a profile where there is one":  {Confinement{AppArmor: true}, profile(corev1.AppArmorProfileTypeRuntimeDefault), ""},
	} {
		got := ""
		if refusal := c.node.Refuse(c.pod); refusal != nil {
			got = refusal.Reason
		}
		if got != c.want {
			t.Errorf("%s: reason %q, want %q", name, got, c.want)
		}
	}
}

// A container's setting replaces the pod's, except that empty SELinux options count as unset. This node (Machine) has
// SeccompUnconfined, which is the default for a pod without a profile.
func TestProfilesAndLabelsReachTheRuntime(t *testing.T) {
	type profiles struct {
		seccomp, appArmor string
		seLinux           container.SELinux
	}
	ofPod := &corev1.PodSecurityContext{
		SeccompProfile:  &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
		AppArmorProfile: &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeLocalhost, LocalhostProfile: new("web")},
		SELinuxOptions:  &corev1.SELinuxOptions{Level: "s0:c1,c2"},
	}
	for name, c := range map[string]struct {
		pod  *corev1.Pod
		want profiles
	}{
		"none": {podWithSecurity(nil, nil), profiles{seccomp: "Unconfined"}},
		"the pod's": {
			podWithSecurity(ofPod, &corev1.SecurityContext{SELinuxOptions: &corev1.SELinuxOptions{}}),
			profiles{"RuntimeDefault", "localhost/web", container.SELinux{Level: "s0:c1,c2"}},
		},
		"the container's": {
			podWithSecurity(ofPod, &corev1.SecurityContext{
				AppArmorProfile: &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined}, SELinuxOptions: &corev1.SELinuxOptions{Type: "spc_t"},
			}),
			profiles{"RuntimeDefault", "Unconfined", container.SELinux{Type: "spc_t"}},
		},
	} {
		in := Setting{Machine: Machine{Memory: 1 << 30, Confinement: Confinement{SeccompUnconfined: true}}}
		s, err := ContainerSpec(c.pod, &c.pod.Spec.Containers[0], in, 0)
		if got := (profiles{s.Security.Seccomp, s.Security.AppArmor, s.Security.SELinux}); err != nil || got != c.want {
			t.Errorf("%s: %+v, %v; want %+v", name, got, err, c.want)
		}
	}
}
