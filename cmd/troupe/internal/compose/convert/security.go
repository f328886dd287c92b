package convert

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

// setSecurity translates users and privileges. A pod's default capabilities and sysctls are already Docker's.
func (s *service) setSecurity() {
	pod := &corev1.PodSecurityContext{SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault}}
	s.pod.Spec.SecurityContext = pod
	s.container.SecurityContext = &corev1.SecurityContext{
		Privileged:             trueOrNil(s.config.Privileged),
		ReadOnlyRootFilesystem: trueOrNil(s.config.ReadOnly),
		Capabilities:           capabilities(s.config.CapAdd, s.config.CapDrop),
	}
	for _, name := range sortedKeys(s.config.Sysctls) {
		pod.Sysctls = append(pod.Sysctls, corev1.Sysctl{Name: name, Value: s.config.Sysctls[name]})
	}
	s.setUser()
	for _, option := range s.config.SecurityOpt {
		s.setSecurityOption(option)
	}
	s.pod.Spec.HostNetwork = s.usesHostNamespace("network_mode", s.config.NetworkMode)
	s.pod.Spec.HostPID = s.usesHostNamespace("pid", s.config.Pid)
	s.pod.Spec.HostIPC = s.usesHostNamespace("ipc", s.config.Ipc)
	if name := s.config.Runtime; name != "" && name != "runc" {
		s.pod.Spec.RuntimeClassName = &name
		s.warnf("runtime", "the cluster needs a RuntimeClass named %q", name)
	}
	if s.config.UseAPISocket {
		s.failf("use_api_socket", noDocker)
	}
}

func (s *service) setUser() {
	security := s.container.SecurityContext
	user, group, _ := strings.Cut(s.config.User, ":")
	if user == "" && group != "" {
		user = "0"
	}
	uid, gid := numericID(user), numericID(group)
	switch {
	case user == "":
	case uid != nil && (gid != nil || group == ""):
		security.RunAsUser = uid
		security.RunAsGroup = gid
		security.RunAsNonRoot = trueOrNil(*uid != 0) // for the Pod Security level "restricted"
	default:
		s.pod.Annotations[dockercompat.UserAnnotation] = s.name + "=" + strings.TrimSuffix(user+":"+group, ":")
	}
	for _, group := range s.config.GroupAdd {
		if id := numericID(group); id != nil {
			s.pod.Spec.SecurityContext.SupplementalGroups = append(s.pod.Spec.SecurityContext.SupplementalGroups, *id)
		} else {
			s.failf("group_add", "a pod's additional groups are numbers; replace %q with its ID", group)
		}
	}
}

func numericID(text string) *int64 {
	id, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return nil
	}
	return new(int64(id))
}

func capabilities(add, drop []string) *corev1.Capabilities {
	if len(add)+len(drop) == 0 {
		return nil
	}
	normalize := func(names []string) sets.Set[corev1.Capability] {
		set := sets.New[corev1.Capability]()
		for _, name := range names {
			set.Insert(corev1.Capability(strings.TrimPrefix(strings.ToUpper(name), "CAP_")))
		}
		return set
	}
	// Docker grants a capability that is in both lists, and Kubernetes drops it.
	added := normalize(add)
	return &corev1.Capabilities{Add: sets.List(added), Drop: sets.List(normalize(drop).Difference(added))}
}

// setSecurityOption translates NAME, NAME=VALUE or NAME:VALUE.
func (s *service) setSecurityOption(option string) {
	const key = "security_opt"
	security := s.container.SecurityContext
	name, value, _ := strings.Cut(strings.Replace(option, "=", ":", 1), ":")
	enabled, notBoolean := strconv.ParseBool(cmp.Or(value, "true"))
	isPodDefault := slices.Contains([]string{"seccomp:builtin", "apparmor:docker-default", "label:disable"}, name+":"+value)
	switch {
	case name == "no-new-privileges" && s.config.Privileged:
		s.warnf(key, "%s is ignored in a privileged container", name)
	case name == "no-new-privileges" && notBoolean == nil:
		security.AllowPrivilegeEscalation = new(!enabled)
	case name == "seccomp" && value == "unconfined":
		s.pod.Spec.SecurityContext.SeccompProfile.Type = corev1.SeccompProfileTypeUnconfined
	case name == "apparmor" && value == "unconfined":
		security.AppArmorProfile = &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined}
	case isPodDefault:
	case name == "apparmor":
		security.AppArmorProfile = &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeLocalhost, LocalhostProfile: &value}
	default:
		s.failf(key, "%q is not supported; remove it, or use no-new-privileges, apparmor=PROFILE or seccomp=unconfined", option)
	}
}

// usesHostNamespace translates the mode of a Linux namespace.
func (s *service) usesHostNamespace(key, mode string) bool {
	if strings.HasPrefix(mode, types.ServicePrefix) || strings.HasPrefix(mode, types.ContainerPrefix) {
		s.failf(key, "each service is a pod of its own, and cannot join %s; connect by name instead, or write a Deployment with both containers", mode)
	}
	return mode == "host"
}

func trueOrNil(value bool) *bool {
	if !value {
		return nil
	}
	return &value
}
