// Package container defines the interface to the container runtime. It uses the terms
// of the Container Runtime Interface (CRI): sandboxes (a pod's namespaces, IP and
// cgroup), containers and images. Every method is idempotent, so it can be called again
// after a crash at any point.
package container

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// Shim is the name of Troupe's shim binary, which is installed next to the agent.
const Shim = "containerd-shim-troupe-v2"

// ReasonStartTimedOut is the reason of a container's waiting state after the runtime has failed to start it in time.
const ReasonStartTimedOut = "StartTimedOut"

// Errors that callers can act on. Any other error is an internal failure of the runtime.
var (
	ErrNotFound = errors.New("not found")
	ErrBusy     = errors.New("busy")
	ErrInvalid  = errors.New("invalid")                       // the spec can never work: a command that does not exist, a user unknown to the image
	ErrGone     = errors.New("container runtime unavailable") // no connection or no response; try again
	ErrNotReady = errors.New("not ready")                     // RunSandbox or Start must be called first, or again
	ErrNoTarget = errors.New("not running")                   // the target container, whose PID namespace is to be shared, is not running
	ErrInUse    = errors.New("memory in use")

	// ErrNoPodNetwork is the ErrNotReady of a node whose CNI configuration is missing or invalid.
	ErrNoPodNetwork = fmt.Errorf("no pod network: %w", ErrNotReady)

	ErrDenied      = errors.New("denied")      // the registry refused access
	ErrUnreachable = errors.New("unreachable") // no usable response from the registry
)

// Pod identifies the owner of a sandbox or container, and is stored with it.
type Pod struct{ Namespace, Name, UID string }

// SandboxSpec is what a pod's containers share.
type SandboxSpec struct {
	ID           string // the pod's UID
	Pod          Pod
	Hostname     string // includes Domain with setHostnameAsFQDN
	Domain       string // of the host name: <subdomain>.<namespace>.svc.<cluster domain>, if it has one
	HostNetwork  bool
	HostIPC      bool
	HostPID      bool
	SharePID     bool // one process namespace, an init process of Troupe as process 1
	DNS          DNS  // becomes resolv.conf
	Hosts        []Host
	Sysctls      map[string]string
	HostPorts    []HostPort
	Resources    Resources // of the pod as a whole: limits its cgroup
	QOS          string    // Guaranteed, Burstable or BestEffort; selects the parent cgroup
	RuntimeClass string    // the RuntimeClass's handler

	// UserNamespace maps its users to unprivileged ones of the host. It excludes HostNetwork, HostIPC and HostPID.
	UserNamespace bool `json:",omitempty"`

	// Attachments are the pod's further interfaces, which CNI plugins create in this order.
	// An intact sandbox keeps those that it was created with.
	Attachments []Attachment `json:",omitempty"`
	// Annotations of the pod are passed to CNI plugins. They are not stored.
	Annotations map[string]string `json:"-"`
}

// Attachment is one interface of a pod in addition to that of the pod network.
type Attachment struct {
	Network   string   // NAMESPACE/NAME of its NetworkAttachmentDefinition
	Config    string   // a CNI configuration or configuration list, as JSON
	Interface string   // such as net1
	IPs       []string `json:",omitempty"` // for the capability ips
	MAC       string   `json:",omitempty"` // for the capability mac
}

// Attached is the result of an [Attachment].
type Attached struct {
	Network, Interface, MAC string
	IPs                     []netip.Addr
}

// DNS is a resolver configuration. The zero value selects the host's.
type DNS struct {
	Servers, Searches, Options []string
}

// Host is a line of /etc/hosts.
type Host struct {
	Addr  netip.Addr
	Names []string
}

// Resources are cgroup settings; zero fields set nothing.
type Resources struct {
	CPUShares      uint64 // cgroup v1 scale; the adapter converts
	CPUQuota       int64  // microseconds for each CPUPeriod
	CPUPeriod      uint64
	Memory         int64 // bytes
	MemoryReserved int64
	PIDs           int64
	OOMScoreAdj    int
	HugePages      map[string]int64 // limits in bytes, by page size
}

// Wider returns r with the larger CPU and memory settings of r and other. A limit of 0 is unlimited, and so
// the largest.
func (r Resources) Wider(other Resources) Resources {
	limit := func(a, b int64) int64 {
		if a == 0 || b == 0 {
			return 0
		}
		return max(a, b)
	}
	r.CPUShares = max(r.CPUShares, other.CPUShares)
	r.CPUQuota = limit(r.CPUQuota, other.CPUQuota)
	r.Memory = limit(r.Memory, other.Memory)
	return r
}

// Network is this node's part of the pod network.
type Network struct {
	PodCIDR     netip.Prefix // this node's pod IPs; the first belongs to the node
	ClusterCIDR netip.Prefix // the pod IPs of all nodes
	ServiceCIDR netip.Prefix // may be invalid: no services yet
	DNS         netip.Addr   // the cluster DNS address, served on every node; may be invalid
	MTU         int          // 0 selects the MTU of the host's default route

	// The same ranges in IPv6, which are invalid until the node has an IPv6 pod CIDR.
	PodCIDR6, ClusterCIDR6, ServiceCIDR6 netip.Prefix
}

// IPv6Of returns the IPv6 address of the pod with an IPv4 address on the built-in network. It is invalid if the
// node has no IPv6 pod CIDR.
func (n Network) IPv6Of(a netip.Addr) netip.Addr {
	mapping := clusternet.Mapping{Pods4: n.ClusterCIDR, Pods6: n.ClusterCIDR6}
	if addr6 := mapping.Addr(a); n.PodCIDR6.Contains(addr6) {
		return addr6
	}
	return netip.Addr{}
}

// Sandbox is the observed state of a sandbox.
type Sandbox struct {
	ID    string
	Pod   Pod
	Addr  netip.Addr // invalid with HostNetwork
	Addr6 netip.Addr // invalid unless the pod has an IPv6 address too
	Ready bool       // false after a reboot or if a part was removed; RunSandbox repairs it

	// LacksIPv6 means that it predates the node's IPv6 pod CIDR; see [Runtime.AddIPv6].
	LacksIPv6 bool
	// Warning describes a limit of the interface that a CNI plugin has created.
	Warning string

	Resources Resources  // as last applied to its cgroup
	Attached  []Attached // in the order of [SandboxSpec.Attachments]
}

// Mount mounts a host path or an image into a container.
type Mount struct {
	HostPath, ContainerPath string
	ReadOnly                bool
	Propagation             string // "", rslave, rshared
	Relabel                 bool   // its files get the container's SELinux label, if it has one
	Device                  bool   // a block volume, which becomes one of [Spec.Devices]

	// Image is the ID or name of an image to mount read-only instead of HostPath. SubPath optionally selects a
	// path in it.
	Image, SubPath string

	// FillVia, if set, makes Create copy the image's files at ContainerPath to HostPath, if that is empty. It is a
	// directory on the same file system that belongs to this volume, and that containers cannot reach.
	FillVia string
}

// Spec is one container.
type Spec struct {
	ID                     string // ContainerID
	StatusID               string // its ID in the pod's status, which names its cgroup
	Node                   string // the node's name, which is the default HOSTNAME with HostNetwork
	Sandbox                string
	Pod                    Pod
	Name                   string
	Attempt                uint32   // restarts before this one
	Image                  string   // Image.ID or a name
	Command                []string // replaces the image's entry point
	Args                   []string // replaces the image's command
	WorkingDir             string
	Env                    []string // NAME=value, after the image's
	Mounts                 []Mount
	Resources              Resources
	Stdin                  bool
	TTY                    bool
	LogPath                string // CRI-format log, written by the keeper (the log collector process)
	Hash                   string // of the container's spec in the pod, to detect changes
	Grant                  string // Resources as the pod spec states them; stored, and replaced by Update
	Security               Security
	TerminationMessagePath string         // where the termination message file is mounted
	StopSignal             syscall.Signal // 0 selects the image's
	Grace                  time.Duration  // its pod's termination grace period; see [Container.Grace]
	// Lease marks a container of an at-most-once pod, which may run only while the node holds a time-limited lease
	// from the control plane.
	Lease bool // Start fails without the lease, and its expiry kills the container

	// Healthcheck is only stored, so that it outlasts the agent and the image.
	Healthcheck *Healthcheck
	// KeepVolumes shares the image's VOLUMEs between the container's attempts, until the sandbox is removed.
	// An attempt gets the image of the previous one, unless Hash has changed.
	KeepVolumes bool
	// KeepFiles, together with KeepVolumes, also passes on the writable layer. The previous attempt must have exited.
	KeepFiles bool
	// PodCreated is the pod's creationTimestamp. It is stored with KeepVolumes; see [Lasting].
	PodCreated time.Time

	// Target names the container whose PID namespace this one joins, and with which it therefore exits. It is
	// ignored with SharePID or HostPID.
	Target string

	// Wants holds the requested extended resources, for which [Devices] adds the devices below.
	Wants       map[string]int64
	Init        bool // it exits before later containers start, so they may reuse its devices
	Devices     []Device
	CDI         []string // devices by their names in the Container Device Interface
	Annotations map[string]string
}

// Security is a container's confinement.
type Security struct {
	User         string // USER[:GROUP], as numbers or as names of the image; "" selects the image's
	RunAsGroup   *int64
	Groups       []int64
	AddCaps      []string // without CAP_; ALL allowed
	DropCaps     []string
	Privileged   bool
	ReadOnlyRoot bool
	NoNewPrivs   bool
	Seccomp      string // RuntimeDefault, Unconfined, localhost/<file in DATA/seccomp>
	AppArmor     string // RuntimeDefault (also if empty), Unconfined, localhost/<loaded profile>
	SELinux      SELinux
	MaskedPaths  bool // the usual masked and read-only paths of /proc
	RunAsNonRoot bool // refuse to start as user 0
}

// SELinux are the parts of a container's label. If all are empty, it gets none.
type SELinux struct{ User, Role, Type, Level string }

// State of a container.
type State string

// The states.
const (
	Created State = "Created"
	Running State = "Running"
	Exited  State = "Exited"
)

// Container is the observed state of a container.
type Container struct {
	ID                     string
	Sandbox                string
	Pod                    Pod
	Name                   string
	Attempt                uint32
	Hash                   string   // see [Spec.Hash]
	Grant                  string   // see [Spec.Grant]
	Image                  string   // as given in Spec
	ImageID                string   // digest that it resolved to
	ImageRef               string   // for the pod's status; see [Image.Ref]
	Mounted                []string // IDs of the images that it mounts
	State                  State
	PID                    uint32
	ExitCode               uint32
	ExitKnown              bool // false if the host rebooted or the runtime lost the container
	OOMKilled              bool
	CreatedAt              time.Time
	StartedAt              time.Time
	FinishedAt             time.Time
	LogPath                string
	TerminationMessagePath string         // on the host
	StopSignal             syscall.Signal // from the spec or the image; SIGTERM by default
	Healthcheck            *Healthcheck   // see [Spec.Healthcheck]

	// Grace is the termination grace period to use if the Pod object no longer exists. It is 0 with [Spec.Lease].
	Grace time.Duration

	// OwnImage describes its image, which may have been removed since. Only [Runtime.Container] sets it, for a
	// container that has exited. It is nil if it is unknown.
	OwnImage *Image

	// ShimUnresponsive means that its pod's shim has stopped responding. Subscribers get a Gap when that changes.
	ShimUnresponsive bool
}

// Event is a change that the runtime saw.
type Event struct {
	Kind        EventKind
	ContainerID string
	ExitCode    uint32
	At          time.Time
}

// EventKind names an Event.
type EventKind uint8

// The kinds of Event.
const (
	_               EventKind = iota
	ContainerExited           // its main process exited
	Gap                       // events may have been missed, as after a reconnect: list again
	Removed                   // a container or sandbox was removed, possibly by another client
	ShimKilled                // the sandbox's shim did not respond, and was killed with its containers
)

// ExecSpec is a further process in a running container.
type ExecSpec struct {
	Command        []string
	TTY            bool
	Stdin          io.Reader // nil: none
	Stdout, Stderr io.Writer
	Resize         <-chan Size

	// Timeout, if positive, limits how long the process runs, counted from its start. A process that exceeds it is
	// killed, and the error is [context.DeadlineExceeded]. If the delay was the runtime's, the error is also [ErrGone].
	Timeout time.Duration
}

// Size of a terminal, in characters.
type Size struct{ Width, Height uint16 }

// Image is an image that is stored on the node.
type Image struct {
	ID      string   // sha256:… of its configuration
	Names   []string // normalised: docker.io/library/nginx:latest
	Digests []string // name@sha256:…
	Size    int64    // bytes
	User    string
	At      time.Time // when one of its names was last updated

	Healthcheck *Healthcheck // nil if it has none
	Volumes     []string     // the absolute paths of its VOLUMEs, sorted

	// Pulled maps each pulled name and digest to the fingerprints of the credentials that pulled it. Other names
	// were imported, and any pod may use them.
	Pulled map[string][]string
	// Tags has the details of each of Names.
	Tags map[string]Tag
}

// Tag is one name of an image.
type Tag struct {
	Digest string    // sha256:… of its manifest or index
	At     time.Time // of its last pull or import
}

// Disk is the file system that holds the images.
type Disk struct {
	Size, Free         int64 // bytes
	Inodes, InodesFree int64 // both 0 if the file system has no limit
}

// Use is a sample of the resource usage of a container or of the host.
type Use struct {
	CPU    time.Duration // cumulative
	Memory int64         // working set, bytes
	At     time.Time
}

// Usage is what a container has used.
type Usage struct {
	ContainerID string
	Pod         Pod
	Name        string
	StartedAt   time.Time
	Use
	Limits Limits
}

// Runtime manages a node's sandboxes, containers and images.
type Runtime interface {
	// Version returns the version as a Node reports it, such as containerd://1.6.20. ErrGone: the runtime is
	// unavailable.
	Version(ctx context.Context) (string, error)

	// Configure sets the node's pod network. It is called before the first RunSandbox and after every change. When
	// it adds IPv6, subscribers get a Gap. ErrNoPodNetwork: only host-network pods can start.
	Configure(ctx context.Context, n Network) error

	// RunSandbox creates or repairs a sandbox and returns its state.
	RunSandbox(ctx context.Context, s SandboxSpec) (Sandbox, error)
	// AddIPv6 gives a sandbox that LacksIPv6 its address while containers run in it, and
	// returns the sandbox. Its NetworkPolicies must already be in force for that address.
	AddIPv6(ctx context.Context, id string) (Sandbox, error)
	// LimitSandbox changes the CPU and memory limits of a running sandbox. ErrInUse: memory usage is above the new
	// limit.
	LimitSandbox(ctx context.Context, id string, r Resources) error
	// RemoveSandbox removes it with all its containers. Unknown IDs are no error.
	RemoveSandbox(ctx context.Context, id string) error
	Sandboxes(ctx context.Context) ([]Sandbox, error)
	// Dial connects to a TCP port on the loopback of a sandbox, as its own
	// processes do. ErrNotFound: there is no such sandbox.
	Dial(ctx context.Context, sandbox string, port uint16) (net.Conn, error)

	// Create creates a container without starting it. ErrNotFound: its image or an image volume is missing.
	// ErrNotReady: its sandbox is not ready. ErrNoTarget: its Target is not running.
	Create(ctx context.Context, s Spec) error
	// Start runs it. Starting a running container is no error; one that has
	// exited never runs again (ErrNotReady): the next attempt is a new container.
	// ErrInvalid: its command cannot be run. [context.DeadlineExceeded]: the runtime
	// did not finish in time, and Container tells whether it has started.
	Start(ctx context.Context, id string) error
	// Update resizes a running container and stores grant as its Grant. ErrNotReady: it is not running. ErrInUse:
	// as for LimitSandbox.
	Update(ctx context.Context, id string, r Resources, grant string) error
	// Signal sends sig to the container's main process, or to all its processes for SIGKILL. It does nothing if
	// the container is not running.
	Signal(ctx context.Context, id string, sig syscall.Signal) error
	// Remove kills what still runs and removes the container. Unknown IDs are no error.
	Remove(ctx context.Context, id string) error
	Container(ctx context.Context, id string) (Container, error)
	Containers(ctx context.Context) ([]Container, error)

	// Subscribe calls f, one call at a time, with what happens from now on
	// until stop is called. It reconnects by itself and reports Gap then.
	Subscribe(f func(Event)) (stop func())

	// Exec runs a process and returns its exit code when it ended. It is killed
	// when ctx ends. ErrNotReady: the container does not run.
	Exec(ctx context.Context, id string, e ExecSpec) (int, error)
	// Stdin opens a container's standard input. Closing the writer does not send EOF. ErrNotReady: the container
	// is not running. ErrInvalid: Spec.Stdin was not set.
	Stdin(ctx context.Context, id string) (io.WriteCloser, error)
	// CloseStdin sends EOF to a container's standard input, which until then stays open across writers.
	CloseStdin(ctx context.Context, id string) error
	// Resize sets the size of the terminal of a container made with TTY.
	Resize(ctx context.Context, id string, size Size) error
	// Usage returns the usage of the running containers, sorted by ID.
	Usage(ctx context.Context) ([]Usage, error)
	// Stats returns the counters of the host first, and then those of the running containers, each after those of
	// its pod.
	Stats(ctx context.Context) ([]Stats, error)
	// Written returns the size of a container's writable layer, which it must walk. ErrNotFound: there is no such
	// container.
	Written(ctx context.Context, id string) (int64, error)

	// Image finds a present image by name, digest or ID.
	Image(ctx context.Context, name string) (Image, error)
	// Images lists the stored images, sorted by ID.
	Images(ctx context.Context) ([]Image, error)
	// Import reads an image archive (docker save or OCI layout, tar, also packed
	// with gzip, bzip2, xz or zstd) and returns what it held. It restores damaged files
	// of an image that was unpacked before. After Import or Pull has returned, the image
	// survives a power failure.
	Import(ctx context.Context, archive io.Reader) ([]Image, error)
	// Pull resolves name at its registry and downloads the missing blobs. It reuses the blobs of earlier pulls,
	// even failed or interrupted ones. p, if not nil, receives the progress. ErrInvalid: name is malformed.
	// ErrNotFound, ErrDenied and ErrUnreachable describe the registry's response.
	Pull(ctx context.Context, name string, auth Auth, p *Progress) (Image, error)
	// PullAndRepair is Pull, and restores damaged files of an image that was unpacked
	// before. It reads the whole image, so it is too slow for each start of a container.
	PullAndRepair(ctx context.Context, name string, auth Auth, p *Progress) (Image, error)
	// ImageDisk returns the size and free space of the image file system.
	ImageDisk(ctx context.Context) (Disk, error)
	// RemoveImage removes a name or, given an ID, all names of that image. ErrNotFound: there is no such image.
	RemoveImage(ctx context.Context, name string) error
}
