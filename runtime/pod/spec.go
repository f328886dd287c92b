package pod

import (
	"cmp"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"net/netip"
	"path"
	"strconv"
	"strings"
	"syscall"

	"github.com/moby/sys/signal"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubernetes/pkg/securitycontext"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/container"
)

// SandboxSpec returns the specification of p's sandbox on node m.
func SandboxSpec(p *corev1.Pod, m Machine) (container.SandboxSpec, error) {
	s := container.SandboxSpec{
		ID:          string(p.UID),
		Pod:         Of(p),
		Domain:      domain(p, m),
		HostNetwork: p.Spec.HostNetwork,
		HostIPC:     p.Spec.HostIPC,
		HostPID:     p.Spec.HostPID,
		SharePID:    p.Spec.ShareProcessNamespace != nil && *p.Spec.ShareProcessNamespace,
		Resources:   Limits(p, m),
		QOS:         string(qosOf(p)),
	}
	s.UserNamespace = p.Spec.HostUsers != nil && !*p.Spec.HostUsers
	s.DNS, _ = DNS(p, m) // the second result is only warnings
	if !p.Spec.HostNetwork {
		s.Hostname = kernelHostname(p, m)
		if len(s.Hostname) > longestKernelHostname {
			return s, fmt.Errorf("hostname %s has %d characters, and the Linux limit is %d: shorten the pod's hostname or subdomain, or remove setHostnameAsFQDN", s.Hostname, len(s.Hostname), longestKernelHostname)
		}
	}
	for _, a := range p.Spec.HostAliases {
		addr, err := netip.ParseAddr(a.IP)
		if err != nil {
			return s, fmt.Errorf("host alias %q: %w", a.IP, err)
		}
		s.Hosts = append(s.Hosts, container.Host{Addr: addr, Names: a.Hostnames})
	}
	if c := p.Spec.SecurityContext; c != nil && len(c.Sysctls) > 0 {
		s.Sysctls = map[string]string{}
		for _, v := range c.Sysctls {
			s.Sysctls[v.Name] = v.Value
		}
	}
	if name := p.Spec.RuntimeClassName; name != nil && *name != "" {
		var err error
		if s.RuntimeClass, err = m.runtimeHandler(*name); err != nil {
			return s, err
		}
	}
	if !p.Spec.HostNetwork {
		s.Annotations = p.Annotations
		var err error
		if s.HostPorts, err = hostPorts(p); err != nil {
			return s, err
		}
	}
	return s, nil
}

// Of returns the pod's identity, which the runtime stores with its containers.
func Of(p *corev1.Pod) container.Pod {
	return container.Pod{Namespace: p.Namespace, Name: p.Name, UID: string(p.UID)}
}

const (
	longestHostname       = 63 // the limit of a DNS label
	longestKernelHostname = 64 // Linux's limit
)

func hostname(p *corev1.Pod) string {
	if p.Spec.HostnameOverride != nil {
		return *p.Spec.HostnameOverride
	}
	if p.Spec.Hostname != "" {
		return p.Spec.Hostname
	}
	if len(p.Name) <= longestHostname {
		return p.Name
	}
	return strings.TrimRight(p.Name[:longestHostname], "-.")
}

// domain returns the DNS domain of a pod with a subdomain, or "".
func domain(p *corev1.Pod, m Machine) string {
	if p.Spec.Subdomain == "" || p.Spec.HostnameOverride != nil {
		return ""
	}
	return p.Spec.Subdomain + "." + p.Namespace + ".svc." + m.ClusterDomain
}

// kernelHostname returns the hostname that the pod's processes see.
func kernelHostname(p *corev1.Pod, m Machine) string {
	if d := domain(p, m); d != "" && p.Spec.SetHostnameAsFQDN != nil && *p.Spec.SetHostnameAsFQDN {
		return hostname(p) + "." + d
	}
	return hostname(p)
}

func hostPorts(p *corev1.Pod) ([]container.HostPort, error) {
	var ports []container.HostPort
	for _, c := range Parts(p) {
		for _, port := range c.Ports {
			if port.HostPort == 0 || c.Role == Init {
				continue
			}
			h := container.HostPort{
				Protocol:      string(cmp.Or(port.Protocol, corev1.ProtocolTCP)),
				HostPort:      uint16(port.HostPort),
				ContainerPort: uint16(port.ContainerPort),
			}
			if port.HostIP != "" {
				addr, err := netip.ParseAddr(port.HostIP)
				if err != nil {
					return nil, fmt.Errorf("host IP of port %d: %w", port.HostPort, err)
				}
				h.HostIP = addr
			}
			ports = append(ports, h)
		}
	}
	return ports, nil
}

// Setting holds the inputs for creating a container, other than the pod itself.
type Setting struct {
	Machine Machine
	Addr    netip.Addr  // of the pod
	Addr6   netip.Addr  // invalid unless the pod has an IPv6 address
	Sources api.Sources // the pod's ConfigMaps and Secrets
	Image   container.Image
	Volumes VolumePaths
	CDI     []string // the devices of the container's ResourceClaims
}

// ContainerSpec returns the runtime specification of a container, without its mounts. An error is a
// CreateContainerConfigError.
func ContainerSpec(p *corev1.Pod, c *corev1.Container, in Setting, attempt uint32) (container.Spec, error) {
	security, err := effectiveSecurity(p, c, in.Image, in.Machine.Confinement)
	if err != nil {
		return container.Spec{}, err
	}
	env, values, err := Environment(p, c, in)
	if err != nil {
		return container.Spec{}, err
	}
	var x Expander
	command, args := x.Words(c.Command, values), x.Words(c.Args, values)
	if err := x.Err(); err != nil {
		return container.Spec{}, fmt.Errorf("command and args: %w", err)
	}
	id := ContainerID(p.UID, c.Name, attempt)
	return container.Spec{
		ID:                     id,
		StatusID:               HexID(id),
		Node:                   in.Machine.Name,
		Sandbox:                string(p.UID),
		Pod:                    Of(p),
		Name:                   c.Name,
		Attempt:                attempt,
		Image:                  c.Image,
		Command:                command,
		Args:                   args,
		WorkingDir:             c.WorkingDir,
		Env:                    env,
		Resources:              ContainerResources(p, c, in.Machine),
		Stdin:                  c.Stdin,
		TTY:                    c.TTY,
		LogPath:                LogPath(p, c.Name, in.Machine, attempt),
		Hash:                   Hash(c),
		Grant:                  GrantOf(p, c).String(),
		Security:               security,
		TerminationMessagePath: c.TerminationMessagePath,
		StopSignal:             stopSignal(c),
		Grace:                  max(Grace(p), MinGrace),
		Healthcheck:            healthcheck(p, c, in.Image),
		KeepVolumes:            dockercompat.KeepsImage(p.Annotations, c.Name),
		KeepFiles:              dockercompat.KeepsFiles(p.Annotations, c.Name),
		PodCreated:             p.CreationTimestamp.Time,
		Lease:                  api.AtMostOnce(p),
		Target:                 PartOf(p, c.Name).Target,
		CDI:                    in.CDI,
		Wants:                  extendedResources(c.Resources.Limits),
		Init:                   PartOf(p, c.Name).Role == Init,
	}, nil
}

// SplitDevices separates file system mounts from raw block volumes.
func SplitDevices(all []container.Mount) (mounts []container.Mount, devices []container.Device) {
	for _, m := range all {
		switch {
		case !m.Device:
			mounts = append(mounts, m)
		case m.ReadOnly:
			devices = append(devices, container.Device{HostPath: m.HostPath, ContainerPath: m.ContainerPath, Access: "r"})
		default:
			devices = append(devices, container.Device{HostPath: m.HostPath, ContainerPath: m.ContainerPath})
		}
	}
	return mounts, devices
}

// stopSignal returns a container's lifecycle.stopSignal, or 0 for the image's default.
func stopSignal(c *corev1.Container) syscall.Signal {
	if c.Lifecycle == nil || c.Lifecycle.StopSignal == nil {
		return 0
	}
	s, _ := signal.ParseSignal(string(*c.Lifecycle.StopSignal)) // the API has validated the name
	return s
}

// SignalName returns the API's name for a signal, and SIGTERM for 0.
func SignalName(s syscall.Signal) corev1.Signal {
	first := "" // some signals have two names, such as SIGABRT and SIGIOT
	for name, known := range signal.SignalMap {
		if known == cmp.Or(s, syscall.SIGTERM) && (first == "" || name < first) {
			first = name
		}
	}
	return corev1.Signal("SIG" + first)
}

// LogPath returns the log file of a container's attempt.
func LogPath(p *corev1.Pod, name string, m Machine, attempt uint32) string {
	return path.Join(m.LogDir, LogDirOf(p), name, strconv.FormatUint(uint64(attempt), 10)+".log")
}

// Hash identifies a container's name and image. If it changes, the container must be replaced.
func Hash(c *corev1.Container) string {
	b, err := json.Marshal(map[string]string{"name": c.Name, "image": c.Image})
	if err != nil {
		panic(err) // strings always encode
	}
	h := fnv.New32a()
	h.Write(b)
	return strconv.FormatUint(uint64(h.Sum32()), 16)
}

// effectiveSecurity merges a container's security context with its pod's.
func effectiveSecurity(p *corev1.Pod, c *corev1.Container, image container.Image, node Confinement) (container.Security, error) {
	sc := securitycontext.DetermineEffectiveSecurityContext(p, c)
	user := dockercompat.User(p.Annotations, c.Name)
	// Only the runtime can look up the annotation's user. It enforces RunAsNonRoot on the result.
	if user == "" || sc.RunAsUser != nil {
		if err := checkNonRoot(p, c, sc, image.User); err != nil {
			return container.Security{}, catalog.RunsAsRoot.Wrap(err)
		}
	}
	s := container.Security{
		User:         user,
		RunAsGroup:   sc.RunAsGroup,
		Privileged:   sc.Privileged != nil && *sc.Privileged,
		ReadOnlyRoot: sc.ReadOnlyRootFilesystem != nil && *sc.ReadOnlyRootFilesystem,
		NoNewPrivs:   securitycontext.AddNoNewPrivileges(sc),
		RunAsNonRoot: sc.RunAsNonRoot != nil && *sc.RunAsNonRoot,
	}
	s.MaskedPaths = !s.Privileged && (sc.ProcMount == nil || *sc.ProcMount == corev1.DefaultProcMount)
	if sc.RunAsUser != nil {
		s.User = strconv.FormatInt(*sc.RunAsUser, 10)
	}
	if sc.Capabilities != nil {
		s.AddCaps, s.DropCaps = capabilities(sc.Capabilities.Add), capabilities(sc.Capabilities.Drop)
	}
	if psc := p.Spec.SecurityContext; psc != nil {
		if psc.FSGroup != nil {
			s.Groups = append(s.Groups, *psc.FSGroup)
		}
		s.Groups = append(s.Groups, psc.SupplementalGroups...)
	}
	s.Seccomp = seccomp(p, c, s.Privileged, node)
	s.AppArmor = appArmor(p, c)
	s.SELinux = SELinux(p, c)
	return s, nil
}

func capabilities(in []corev1.Capability) []string {
	var out []string
	for _, c := range in {
		out = append(out, strings.TrimPrefix(strings.ToUpper(string(c)), "CAP_"))
	}
	return out
}

// seccomp is RuntimeDefault unless the pod or the node's settings ask for something else.
func seccomp(p *corev1.Pod, c *corev1.Container, privileged bool, node Confinement) string {
	var profile *corev1.SeccompProfile
	if p.Spec.SecurityContext != nil {
		profile = p.Spec.SecurityContext.SeccompProfile
	}
	if c.SecurityContext != nil && c.SecurityContext.SeccompProfile != nil {
		profile = c.SecurityContext.SeccompProfile
	}
	switch {
	case privileged, profile == nil && node.SeccompUnconfined:
		return string(corev1.SeccompProfileTypeUnconfined)
	case profile == nil:
		return string(corev1.SeccompProfileTypeRuntimeDefault)
	case profile.Type == corev1.SeccompProfileTypeLocalhost && profile.LocalhostProfile != nil:
		return "localhost/" + *profile.LocalhostProfile
	}
	return string(profile.Type)
}

// checkNonRoot enforces runAsNonRoot, with kubelet's error messages.
func checkNonRoot(p *corev1.Pod, c *corev1.Container, sc *corev1.SecurityContext, user string) error {
	if sc.RunAsNonRoot == nil || !*sc.RunAsNonRoot {
		return nil
	}
	if sc.RunAsUser != nil {
		if *sc.RunAsUser == 0 {
			return fmt.Errorf("container's runAsUser breaks non-root policy (pod: %q, container: %s)", Format(p), c.Name)
		}
		return nil
	}
	user, _, _ = strings.Cut(user, ":") // the image specifies USER[:GROUP]
	id, err := strconv.ParseInt(user, 10, 64)
	switch {
	case user == "" || err == nil && id == 0:
		return fmt.Errorf("container has runAsNonRoot and image will run as root (pod: %q, container: %s)", Format(p), c.Name)
	case err != nil:
		return fmt.Errorf("container has runAsNonRoot and image has non-numeric user (%s), cannot verify user is non-root (pod: %q, container: %s)",
			user, Format(p), c.Name)
	}
	return nil
}

// Format returns NAME_NAMESPACE(UID), as in kubelet's messages.
func Format(p *corev1.Pod) string { return p.Name + "_" + p.Namespace + "(" + string(p.UID) + ")" }
