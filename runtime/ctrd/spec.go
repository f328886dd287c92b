package ctrd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/contrib/seccomp"
	"github.com/containerd/containerd/v2/pkg/cap"
	"github.com/moby/sys/userns"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/opencontainers/runtime-spec/specs-go"
	"k8s.io/kubernetes/pkg/securitycontext"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/sandbox"
	"github.com/troupe-sh/troupe/runtime/shim/view"
)

// specInput is everything that a container's OCI specification is made of.
type specInput struct {
	container.Spec
	sandboxSpec  container.SandboxSpec
	paths        sandbox.Paths
	image        ocispec.ImageConfig
	user         specs.User
	messageFile  string // the host file for TerminationMessagePath
	pidNS        string // of the pod's process 1, or of the container's target; empty: its own
	shimGroup    string // containers with the same value share one shim
	blankMountNS string // path of an empty mount namespace for Troupe's shim; see [view.Annotation]
	oomFloor     int    // the lowest oom_score_adj that the host allows
	rlimits      []specs.POSIXRlimit
	seccompDir   string // directory of seccomp profiles
	cdiDirs      []string
	ownsDevices  bool   // see [Config.DeviceOwnership]
	volumesDir   string // directory for what the image declares as its volumes
	rootHostUID  uint32 // the host UID of its root user; 0 without a user namespace
	appArmor     appArmorHost
	seLinux      func(options []string) (process, files string, err error)
}

// defaultCaps are what Docker and Kubernetes leave to a container.
var defaultCaps = []string{
	"CAP_AUDIT_WRITE", "CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL", "CAP_MKNOD",
	"CAP_NET_BIND_SERVICE", "CAP_NET_RAW", "CAP_SETFCAP", "CAP_SETGID", "CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
}

// ociVersion is older than [specs.Version], which the crun of Debian 12 and Ubuntu 24.04 rejects. Runtimes apply
// the fields that they know, whatever the version.
const ociVersion = "1.0.2"

const defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// cgroup returns the cgroup of a new container, below its pod's. Tracing and security tools look in that path
// for the container's ID in the pod's status, and for the one directory with the pod's UID. An existing
// container can have another path, which labelCgroup records.
func (in *specInput) cgroup() string {
	return path.Join(in.paths.Cgroup, cmp.Or(in.StatusID, "container"+strings.TrimPrefix(in.ID, in.Sandbox)))
}

// oci builds the OCI runtime spec.
func (in *specInput) oci() (*specs.Spec, error) {
	args := in.args()
	if len(args) == 0 {
		return nil, fmt.Errorf("neither the container nor the image specifies a command: %w", container.ErrInvalid)
	}
	caps, err := capabilities(in.Security)
	if err != nil {
		return nil, err
	}
	score := max(in.Resources.OOMScoreAdj, in.oomFloor)
	s := &specs.Spec{
		Version: ociVersion,
		Root:    &specs.Root{Path: "rootfs", Readonly: in.Security.ReadOnlyRoot},
		Process: &specs.Process{
			Args:            args,
			Cwd:             cmp.Or(in.WorkingDir, in.image.WorkingDir, "/"),
			Env:             in.env(),
			Terminal:        in.TTY,
			User:            in.user,
			NoNewPrivileges: in.Security.NoNewPrivs,
			OOMScoreAdj:     &score,
			Rlimits:         in.rlimits,
			Capabilities:    &specs.LinuxCapabilities{Bounding: caps, Effective: caps, Permitted: caps},
		},
		Annotations: map[string]string{},
		Linux: &specs.Linux{
			CgroupsPath: in.cgroup(),
			Namespaces:  in.namespaces(),
			Resources:   cgroup.OCI(in.paths.Cgroup, in.Resources),
		},
	}
	maps.Copy(s.Annotations, in.Annotations)
	s.Annotations[groupAnnotation] = in.shimGroup
	s.Annotations[view.Annotation] = in.blankMountNS
	in.userNamespace(s)
	if err := in.mounts(s); err != nil {
		return nil, err
	}
	if err := in.devices(s); err != nil {
		return nil, err
	}
	if cgroup.Unified() {
		// As with kubelet, an OOM kill of one process kills the whole container.
		s.Linux.Resources.Unified = map[string]string{"memory.oom.group": "1"}
	}
	if in.Security.MaskedPaths && !in.Security.Privileged {
		s.Linux.MaskedPaths = securitycontext.ConvertToRuntimeMaskedPaths(nil)
		s.Linux.ReadonlyPaths = securitycontext.ConvertToRuntimeReadonlyPaths(nil)
	}
	return s, errors.Join(checkMapped(in.user), in.seccomp(s), setAppArmor(s, in.Security, in.appArmor), setSELinux(s, in.Spec, in.seLinux))
}

// args are the command: the container's own replaces the image's entry point
// and, with it, the image's arguments.
func (in *specInput) args() []string {
	entrypoint := in.image.Entrypoint
	if slices.Equal(entrypoint, []string{""}) { // a Dockerfile's way to clear that of its base image
		entrypoint = nil
	}
	switch {
	case len(in.Command) > 0:
		return slices.Concat(in.Command, in.Args)
	case len(in.Args) > 0:
		return slices.Concat(entrypoint, in.Args)
	}
	return slices.Concat(entrypoint, in.image.Cmd)
}

// env merges the default, image and container environments. Later values take precedence, and a name
// without "=" unsets the variable.
func (in *specInput) env() []string {
	defaults := []string{defaultPath}
	if in.TTY {
		defaults = append(defaults, "TERM=xterm")
	}
	defaults = append(defaults, "HOSTNAME="+cmp.Or(in.sandboxSpec.Hostname, in.Node))
	var out []string
	at := map[string]int{}
	for _, e := range slices.Concat(defaults, in.image.Env, in.Env) {
		name, _, _ := strings.Cut(e, "=")
		if i, ok := at[name]; ok {
			out[i] = e
			continue
		}
		at[name] = len(out)
		out = append(out, e)
	}
	return slices.DeleteFunc(out, func(e string) bool { return !strings.Contains(e, "=") })
}

// namespaces lists new namespaces without a path and the pod's with one. Those shared with the host are
// omitted.
func (in *specInput) namespaces() []specs.LinuxNamespace {
	ns := []specs.LinuxNamespace{{Type: specs.MountNamespace}}
	if cgroup.Unified() && !in.Security.Privileged {
		ns = append(ns, specs.LinuxNamespace{Type: specs.CgroupNamespace})
	}
	for kind, path := range map[specs.LinuxNamespaceType]string{
		specs.NetworkNamespace: in.paths.Net, specs.IPCNamespace: in.paths.IPC, specs.UTSNamespace: in.paths.UTS,
	} {
		if path != "" {
			ns = append(ns, specs.LinuxNamespace{Type: kind, Path: path})
		}
	}
	if !in.sandboxSpec.HostPID {
		ns = append(ns, specs.LinuxNamespace{Type: specs.PIDNamespace, Path: in.pidNS})
	}
	slices.SortFunc(ns, func(a, b specs.LinuxNamespace) int { return cmp.Compare(a.Type, b.Type) })
	return ns
}

// mounts adds the standard mounts, the pod's files and the container's volumes.
func (in *specInput) mounts(s *specs.Spec) error {
	sys, err := in.sysMounts()
	if err != nil {
		return err
	}
	s.Mounts = []specs.Mount{
		{Destination: "/proc", Type: "proc", Source: "proc", Options: []string{"nosuid", "noexec", "nodev"}},
		{Destination: "/dev", Type: "tmpfs", Source: "tmpfs", Options: []string{"nosuid", "strictatime", "mode=755", "size=65536k"}},
		{Destination: "/dev/pts", Type: "devpts", Source: "devpts", Options: []string{"nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"}},
		{Destination: "/dev/mqueue", Type: "mqueue", Source: "mqueue", Options: []string{"nosuid", "noexec", "nodev"}},
	}
	s.Mounts = append(s.Mounts, sys...)
	podFiles := []container.Mount{
		{HostPath: in.paths.Shm, ContainerPath: "/dev/shm"},
		{HostPath: in.paths.Hosts, ContainerPath: "/etc/hosts"}, // always writable, as with kubelet
		{HostPath: in.paths.ResolvConf, ContainerPath: "/etc/resolv.conf", ReadOnly: in.Security.ReadOnlyRoot},
		{HostPath: in.paths.Hostname, ContainerPath: "/etc/hostname", ReadOnly: in.Security.ReadOnlyRoot},
	}
	if in.messageFile != "" {
		podFiles = append(podFiles, container.Mount{HostPath: in.messageFile, ContainerPath: path.Join("/", in.TerminationMessagePath)})
	}
	// The container's mounts replace default mounts at the same path.
	requested := map[string]bool{}
	for _, m := range in.Mounts {
		requested[path.Clean(m.ContainerPath)] = true
	}
	s.Mounts = slices.DeleteFunc(s.Mounts, func(m specs.Mount) bool { return requested[m.Destination] })
	podFiles = slices.DeleteFunc(podFiles, func(m container.Mount) bool { return requested[path.Clean(m.ContainerPath)] })
	taken := map[string]bool{}
	for _, m := range s.Mounts {
		taken[m.Destination] = true
	}
	for _, m := range slices.Concat(podFiles, in.Mounts) {
		taken[path.Clean(m.ContainerPath)] = true
	}
	binds := slices.Concat(in.declaredVolumes(taken), podFiles, in.Mounts)
	// A mount inside another comes after it.
	slices.SortStableFunc(binds, func(a, b container.Mount) int {
		return cmp.Compare(strings.Count(path.Clean(a.ContainerPath), "/"), strings.Count(path.Clean(b.ContainerPath), "/"))
	})
	for _, m := range binds {
		if !path.IsAbs(m.ContainerPath) || !filepath.IsAbs(m.HostPath) {
			return fmt.Errorf("mount of %q at %q: %w: both must be absolute", m.HostPath, m.ContainerPath, container.ErrInvalid)
		}
		options := []string{"rbind"}
		switch m.Propagation {
		case "":
			options = append(options, "rprivate")
		case "rslave", "rshared":
			options = append(options, m.Propagation)
			if s.Linux.RootfsPropagation != "rshared" {
				s.Linux.RootfsPropagation = m.Propagation
			}
		default:
			return fmt.Errorf("mount at %q: propagation %q: %w", m.ContainerPath, m.Propagation, container.ErrInvalid)
		}
		if m.ReadOnly {
			options = append(options, "ro")
			options = append(options, lockedOptions(m.HostPath)...)
		} else {
			options = append(options, "rw")
		}
		s.Mounts = append(s.Mounts, specs.Mount{Destination: path.Clean(m.ContainerPath), Type: "bind", Source: m.HostPath, Options: options})
	}
	return nil
}

// seccomp sets the profile. The capabilities are set before: it depends on them.
func (in *specInput) seccomp(s *specs.Spec) error {
	profile := cmp.Or(in.Security.Seccomp, "RuntimeDefault")
	file, local := strings.CutPrefix(profile, "localhost/")
	switch {
	case in.Security.Privileged, profile == "Unconfined":
	case profile == "RuntimeDefault":
		s.Linux.Seccomp = seccomp.DefaultProfile(s)
		// Kernels are usually built without the x32 ABI. Omitting it halves the time to build the filter, which saves
		// 9 ms per start.
		s.Linux.Seccomp.Architectures = slices.DeleteFunc(s.Linux.Seccomp.Architectures, func(a specs.Arch) bool { return a == specs.ArchX32 })
	case local:
		if !filepath.IsLocal(file) {
			return fmt.Errorf("seccomp profile %q: %w: must be a path inside %s", file, container.ErrInvalid, in.seccompDir)
		}
		file = filepath.Join(in.seccompDir, file)
		raw, err := os.ReadFile(file)
		if err == nil {
			s.Linux.Seccomp = &specs.LinuxSeccomp{}
			err = json.Unmarshal(raw, s.Linux.Seccomp)
		}
		if err != nil {
			return fmt.Errorf("seccomp profile %s: %w: %w", file, err, container.ErrInvalid)
		}
	default:
		return fmt.Errorf("seccomp profile %q: %w: must be RuntimeDefault, Unconfined or localhost/<file>", profile, container.ErrInvalid)
	}
	return nil
}

// capabilities applies AddCaps and DropCaps to the default set.
func capabilities(sec container.Security) ([]string, error) {
	agentCaps, err := cap.Current()
	if err != nil {
		return nil, fmt.Errorf("read the agent's capabilities: %w", err)
	}
	if sec.Privileged {
		return agentCaps, nil
	}
	known := cap.Known()
	set := map[string]bool{}
	for _, c := range defaultCaps {
		set[c] = true
	}
	changes := []struct {
		names []string
		on    bool
	}{{sec.AddCaps, true}, {sec.DropCaps, false}}
	// Apply ALL first, so that individual capabilities override it.
	for _, list := range changes {
		for _, name := range list.names {
			if strings.EqualFold(name, "ALL") {
				for _, c := range known {
					set[c] = list.on
				}
			}
		}
	}
	for _, list := range changes {
		for _, name := range list.names {
			set["CAP_"+strings.TrimPrefix(strings.ToUpper(name), "CAP_")] = list.on
		}
	}
	// The agent can grant only the capabilities that it has. This also ignores unknown names, as runc does.
	var out []string
	for _, c := range agentCaps {
		if set[c] {
			out = append(out, c)
		}
	}
	slices.Sort(out)
	return out, nil
}

// oomFloor is the lowest oom_score_adj that a container can get. Without CAP_SYS_RESOURCE in
// the initial user namespace, that is the agent's own.
func oomFloor() (int, error) {
	agentCaps, err := cap.Current()
	if err != nil {
		return 0, fmt.Errorf("read the agent's capabilities: %w", err)
	}
	if slices.Contains(agentCaps, "CAP_SYS_RESOURCE") && !userns.RunningInUserNS() {
		return -1000, nil
	}
	raw, err := os.ReadFile("/proc/self/oom_score_adj")
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(raw)))
}
