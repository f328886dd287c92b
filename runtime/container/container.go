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

// Shim is the program of package shim, which stands beside the agent.
const Shim = "containerd-shim-troupe-v2"

// What can go wrong. Anything else is the runtime's own failure.
var (
	ErrNotFound = errors.New("not found")
	ErrBusy     = errors.New("busy")
	ErrInvalid  = errors.New("invalid")                       // the spec can never work: a command that does not exist, a user unknown to the image
	ErrGone     = errors.New("container runtime unavailable") // no connection; try again
	ErrNotReady = errors.New("not ready")                     // RunSandbox, or Start, comes first (again)
	ErrNoTarget = errors.New("not running")                   // the target container, whose PID namespace is to be shared, is not running
	ErrInUse    = errors.New("memory in use")

	// ErrNoPodNetwork is the ErrNotReady of a node whose CNI configuration is missing or invalid.
	ErrNoPodNetwork = fmt.Errorf("no pod network: %w", ErrNotReady)

	ErrDenied      = errors.New("denied")      // the registry gives it to others, or to nobody
	ErrUnreachable = errors.New("unreachable") // the registry does not answer as one
)

// Pod says whose a sandbox or container is. It is kept with it and read back.
type Pod struct{ Namespace, Name, UID string }

// SandboxSpec is what a pod's containers share.
type SandboxSpec struct {
	ID           string // the pod's UID
	Pod          Pod
	Hostname     string // with Domain, if it is to be the whole name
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
	QOS          string    // Guaranteed, Burstable, BestEffort: where its cgroup stands
	RuntimeClass string    // its handler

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
	Network   string   // NAMESPACE/NAME of its definition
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

// DNS is a resolver configuration. Zero means the machine's own.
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
	HugePages      map[string]int64
}

// Wider is what both fit into: of each limit the higher one, or none.
func (r Resources) Wider(other Resources) Resources {
	limit := func(a, b int64) int64 {
		if a == 0 || b == 0 {
			return 0
		}
		return max(a, b)
	}
	r.CPUShares = max(r.CPUShares, other.CPUShares)
	r.CPUQuota, r.Memory = limit(r.CPUQuota, other.CPUQuota), limit(r.Memory, other.Memory)
	return r
}

// Network is this machine's part of the pod network.
type Network struct {
	PodCIDR     netip.Prefix // addresses of this machine's pods; the first is the machine's own
	ClusterCIDR netip.Prefix // all pods of all machines
	ServiceCIDR netip.Prefix // may be invalid: no services yet
	DNS         netip.Addr   // of the cluster's DNS: it stands on every machine; may be invalid
	MTU         int          // 0: of the machine's default route

	// The same ranges in IPv6, which are invalid until the node has an IPv6 pod CIDR.
	PodCIDR6, ClusterCIDR6, ServiceCIDR6 netip.Prefix
}

// IPv6Of returns the IPv6 address of the pod with an IPv4 address on the built-in network. It is invalid if the
// node has no IPv6 pod CIDR.
func (n Network) IPv6Of(a netip.Addr) netip.Addr {
	if a := (clusternet.Mapping{Pods4: n.ClusterCIDR, Pods6: n.ClusterCIDR6}).Addr(a); n.PodCIDR6.Contains(a) {
		return a
	}
	return netip.Addr{}
}

// Sandbox is one as it stands.
type Sandbox struct {
	ID    string
	Pod   Pod
	Addr  netip.Addr // invalid with HostNetwork
	Addr6 netip.Addr // invalid unless the pod has an IPv6 address too
	Ready bool       // false after a reboot or when somebody removed a part of it: RunSandbox mends it

	// LacksIPv6 means that it predates the node's IPv6 pod CIDR; see [Runtime.AddIPv6].
	LacksIPv6 bool
	// Warning describes a limit of the interface that a CNI plugin has created.
	Warning string

	Resources Resources  // that its cgroup was last given
	Attached  []Attached // in the order of [SandboxSpec.Attachments]
}

// Mount puts a path of the machine, or the files of an image, into a container.
type Mount struct {
	HostPath, ContainerPath string
	ReadOnly                bool
	Propagation             string // "", rslave, rshared
	Relabel                 bool   // its files get the container's SELinux label, if it has one
	Device                  bool   // a block volume, which becomes one of [Spec.Devices]

	// Image is mounted instead of a path, by its ID or a name, and cannot be
	// written to. SubPath is the part of it; empty: all.
	Image, SubPath string
}

// Spec is one container.
type Spec struct {
	ID                     string // ContainerID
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
	LogPath                string // CRI-format log, written by the keeper
	Hash                   string // of the container's spec in the pod, to tell a changed one
	Grant                  string // what Resources are in the pod's words; kept with it, as Update leaves it
	Security               Security
	TerminationMessagePath string         // a file made for it is mounted there; Status.Message reads it
	StopSignal             syscall.Signal // 0: what the image says
	Grace                  time.Duration  // its pod's termination grace period; see [Container.Grace]
	Lease                  bool           // it runs only under the machine's lease: Start fails without, and it is killed when that has run out

	// Target names the container of the sandbox whose processes it sees as its
	// own; with it, it ends. Empty, or with SharePID or HostPID: as all others.
	Target string

	// Wants is how much it asks for of extended resources; [Devices] add what follows.
	Wants       map[string]int64
	Init        bool // it has ended before those after it begin, which may have its devices
	Devices     []Device
	CDI         []string // devices by their names in the Container Device Interface
	Annotations map[string]string
}

// Security is a container's confinement.
type Security struct {
	User         string // "", uid, uid:gid or a name of the image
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

// Container is one as it stands.
type Container struct {
	ID                     string
	Sandbox                string
	Pod                    Pod
	Name                   string
	Attempt                uint32
	Hash                   string
	Grant                  string
	Image                  string   // as asked for
	ImageID                string   // digest that it resolved to
	ImageRef               string   // the same as a status shows it: see Image.Ref
	Mounted                []string // IDs of the images that it mounts
	State                  State
	PID                    uint32
	ExitCode               uint32
	ExitKnown              bool // false: the machine rebooted or the runtime lost it
	OOMKilled              bool
	CreatedAt              time.Time
	StartedAt              time.Time
	FinishedAt             time.Time
	LogPath                string
	TerminationMessagePath string         // on the machine
	StopSignal             syscall.Signal // what it, or its image, asks to be stopped with; SIGTERM if nothing

	// Grace is its time to exit if its pod's object no longer exists. It is 0 under a lease.
	Grace time.Duration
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
	ContainerExited           // its first process ended
	Gap                       // events may have been missed (connection lost and found): list again
	Removed                   // a container or sandbox was removed, by whomever
)

// ExecSpec is a further process in a running container.
type ExecSpec struct {
	Command        []string
	TTY            bool
	Stdin          io.Reader // nil: none
	Stdout, Stderr io.Writer
	Resize         <-chan Size
}

// Size of a terminal, in characters.
type Size struct{ Width, Height uint16 }

// Image is one that is present.
type Image struct {
	ID      string   // sha256:… of its configuration
	Names   []string // normalised: docker.io/library/nginx:latest
	Digests []string // name@sha256:…
	Size    int64    // bytes
	User    string
	At      time.Time // its newest name came

	// Pulled are the names and digests that a registry gave, each with the
	// fingerprints of the credentials that it gave them for. What is not in it
	// was imported, and is anybody's.
	Pulled map[string][]string
}

// Disk is the file system that holds the images.
type Disk struct{ Size, Free int64 } // bytes

// Use is what processes had used at one moment: those of a container, or all of a
// machine.
type Use struct {
	CPU    time.Duration // since they began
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

// Runtime is the port.
type Runtime interface {
	// Version names the runtime that answers, as a Node reports it:
	// containerd://1.6.20. ErrGone: none answers.
	Version(ctx context.Context) (string, error)

	// Configure tells where pods of this machine get their addresses. It is
	// called before the first RunSandbox, and again whenever it changes. When it adds
	// IPv6, subscribers get a Gap. ErrNoPodNetwork: only host-network pods can start.
	Configure(ctx context.Context, n Network) error

	// RunSandbox makes or mends the sandbox and returns it as it stands.
	RunSandbox(ctx context.Context, s SandboxSpec) (Sandbox, error)
	// AddIPv6 gives a sandbox that LacksIPv6 its address while containers run in it, and
	// returns the sandbox. Its NetworkPolicies must already be in force for that address.
	AddIPv6(ctx context.Context, id string) (Sandbox, error)
	// LimitSandbox gives its cgroup other limits of CPU and memory, while
	// containers run in it. ErrInUse: more memory is in use than is to be allowed.
	LimitSandbox(ctx context.Context, id string, r Resources) error
	// RemoveSandbox removes it with all its containers. Unknown IDs are no error.
	RemoveSandbox(ctx context.Context, id string) error
	Sandboxes(ctx context.Context) ([]Sandbox, error)
	// Dial connects to a TCP port on the loopback of a sandbox, as its own
	// processes do. ErrNotFound: there is no such sandbox.
	Dial(ctx context.Context, sandbox string, port uint16) (net.Conn, error)

	// Create makes the container, not yet running. ErrNotFound: no such image, be
	// it its own or one that it mounts.
	// ErrNotReady: its sandbox is not. ErrNoTarget: its Target does not run.
	Create(ctx context.Context, s Spec) error
	// Start runs it. Starting a running container is no error; one that has
	// exited never runs again (ErrNotReady): the next attempt is a new container.
	// ErrInvalid: its command cannot be run.
	Start(ctx context.Context, id string) error
	// Update gives a running container other CPU and memory, and notes grant with it.
	// ErrNotReady: it does not run. ErrInUse: as with LimitSandbox.
	Update(ctx context.Context, id string, r Resources, grant string) error
	// Signal sends sig to its first process, or to all of its processes for
	// SIGKILL. What does not run hears nothing, and that is no error.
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
	// Stdin opens the standard input of a container made with Stdin; closing it
	// does not end it. ErrNotReady: the container does not run. ErrInvalid: it
	// has none.
	Stdin(ctx context.Context, id string) (io.WriteCloser, error)
	// CloseStdin ends the standard input of a container made with Stdin: it
	// stays open across those who write to it until then.
	CloseStdin(ctx context.Context, id string) error
	// Resize sets the size of the terminal of a container made with TTY.
	Resize(ctx context.Context, id string, size Size) error
	// Usage of what runs, by container ID.
	Usage(ctx context.Context) ([]Usage, error)
	// Stats are all that is counted: of the machine, which comes first, of each pod
	// that has a container running, and after it of these containers.
	Stats(ctx context.Context) ([]Stats, error)
	// Written is how many bytes a container has written into its root: all of it is
	// looked through. ErrNotFound: there is no such container.
	Written(ctx context.Context, id string) (int64, error)

	// Image finds a present image by name, digest or ID.
	Image(ctx context.Context, name string) (Image, error)
	// Images lists them by ID.
	Images(ctx context.Context) ([]Image, error)
	// Import reads an image archive (docker save or OCI layout, tar, also packed
	// with gzip, bzip2, xz or zstd) and returns what it held. It restores damaged files
	// of an image that was unpacked before. After Import or Pull has returned, the image
	// survives a power failure.
	Import(ctx context.Context, archive io.Reader) ([]Image, error)
	// Pull asks the registry of a name what it now stands for and brings what is
	// not here yet. What an earlier call brought is used, also one that failed or
	// whose agent died. p, which may be nil, tells how far it is. ErrInvalid: no
	// name of an image. ErrNotFound, ErrDenied, ErrUnreachable: the registry's answer.
	Pull(ctx context.Context, name string, auth Auth, p *Progress) (Image, error)
	// PullAndRepair is Pull, and restores damaged files of an image that was unpacked
	// before. It reads the whole image, so it is too slow for each start of a container.
	PullAndRepair(ctx context.Context, name string, auth Auth, p *Progress) (Image, error)
	// ImageDisk is the room that images have.
	ImageDisk(ctx context.Context) (Disk, error)
	// RemoveImage removes a name, or with an ID all names of that image.
	// ErrNotFound: nothing has it.
	RemoveImage(ctx context.Context, name string) error
}
