package actors

import (
	"context"
	"io/fs"
	"log/slog"
	"net/netip"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/actors/between/gate"
	"github.com/troupe-sh/troupe/actors/between/link"
	"github.com/troupe-sh/troupe/actors/control/backupmaintenance"
	"github.com/troupe-sh/troupe/actors/control/guests"
	heartbeats "github.com/troupe-sh/troupe/actors/control/liveness"
	"github.com/troupe-sh/troupe/actors/control/persistentvolumes"
	"github.com/troupe-sh/troupe/actors/control/rebalance"
	"github.com/troupe-sh/troupe/actors/control/registry"
	"github.com/troupe-sh/troupe/actors/control/rollouts"
	"github.com/troupe-sh/troupe/actors/control/servers"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/node/clock"
	"github.com/troupe-sh/troupe/actors/node/containerworker"
	"github.com/troupe-sh/troupe/actors/node/eviction"
	"github.com/troupe-sh/troupe/actors/node/heartbeat"
	"github.com/troupe-sh/troupe/actors/node/history"
	"github.com/troupe-sh/troupe/actors/node/imagecopies"
	"github.com/troupe-sh/troupe/actors/node/images"
	"github.com/troupe-sh/troupe/actors/node/keptfiles"
	"github.com/troupe-sh/troupe/actors/node/machine"
	"github.com/troupe-sh/troupe/actors/node/pods"
	"github.com/troupe-sh/troupe/actors/node/podworker"
	"github.com/troupe-sh/troupe/actors/node/probe"
	"github.com/troupe-sh/troupe/actors/node/proxy"
	"github.com/troupe-sh/troupe/actors/node/resolver"
	"github.com/troupe-sh/troupe/actors/node/snapshots"
	"github.com/troupe-sh/troupe/actors/node/usage"
	"github.com/troupe-sh/troupe/actors/node/volumes"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file lists what the agent must supply to each supervision tree in tree.go. The unexported methods, here and
// in deps_*.go, select from those dependencies the Config of one actor.

// The paths of actors that receive messages from other packages.
const (
	RegistryPath    = "control/registry"
	LivenessPath    = "control/controllers/liveness"
	AddressesPath   = "node/addresses"
	ImagesPath      = "node/images"
	KeptFilesPath   = "node/keptfiles"
	ImageCopiesPath = "node/imagecopies"
	IngressPath     = "node/ingress"
	MachinePath     = "node/machine"
	PodsPath        = "node/pods"
	ProxyPath       = "node/proxy"
	UsagePath       = "node/usage"
	LinkPath        = "cluster/link"
	GatePath        = "cluster/gate"
	volumesPath     = "node/volumes"
	routesPath      = "node/routes"
	policiesPath    = "node/policies"
)

// Shared holds the dependencies of all trees.
type Shared struct {
	Network
	System     *actor.ActorSystem
	Node       string         // this node's name
	Kernel     mailbox.Kernel // the actors' source of time, timers, UIDs and background work
	Log        *slog.Logger
	Heartbeats *liveness.Local // nil on a single node
}

// PID returns a function for the address of the local actor at path.
func (s Shared) PID(path string) func() *actor.PID {
	pid := s.System.NewLocalPID(path)
	return func() *actor.PID { return pid }
}

// Network holds the settings that all nodes of a cluster share.
type Network struct {
	Pods     netip.Prefix // the cluster CIDR
	NodeBits int          // the prefix length of a node's pod CIDR; 0: 24
	Services api.ServiceRange
	Domain   string // of the cluster DNS
	clusternet.Options
}

// Mapping derives the IPv6 addresses of the built-in pod network.
func (n Network) Mapping() clusternet.Mapping {
	return clusternet.Mapping{Pods4: n.Pods, Pods6: n.Pods6}
}

// Ranges are the addresses that the cluster allocates.
func (n Network) Ranges() api.Ranges {
	return api.Ranges{Pods: n.Pods, Services: n.Services.Prefix, Pods6: n.Pods6, Services6: n.Services6}
}

// ControlDeps holds the dependencies of the control tree.
type ControlDeps struct {
	Shared
	Journal  journal.Journal                        // the Raft datastore
	Epoch    journal.Epoch                          // the term of leadership that this tree serves
	Seal     func(key api.Key, value []byte) []byte // encrypts a Secret
	Patience liveness.Patience                      // the timeouts of failure detection
	Awake    int                                    // how many idle pods keep an actor; 0: the default
	CA       func() []byte                          // the API's CA bundle, in PEM; nil: there is no CA
	Signer   func() *pki.Authority                  // issues users' certificates; nil: there is no CA
	Disks    persistentvolumes.Disks                // calls the nodes' disk services; nil: no local volumes

	StateBackups   persistentvolumes.StateBackups // scheduled backups of the cluster state; they need Disks
	FetchImages    persistentvolumes.FetchImages  // prepares the target node of a volume's move; can be nil
	NodeLeases     bool                           // each node gets a Lease in kube-node-lease
	NoLoadBalancer bool                           // LoadBalancer Services are left to other controllers
	NoEscalation   bool                           // failing pods get no replacement trials, and no measures are taken against faulty nodes

	BackupMaintenance *backupmaintenance.Config // needs Disks; nil: repositories are not maintained

	MaxTerminatedPods int // 0: the default

	// A single node has only API, where it serves its pods. A cluster has the other two.
	API        netip.AddrPort
	Servers    servers.Port           // changes Raft's configuration
	Leadership *heartbeats.Leadership // lets a leader with a network fault step down

	// These go through the API server. Tests without one leave them empty.
	Admit  reconcile.Admit                                         // runs admission for the pods that actors create
	Logs   rollouts.Logs                                           // reads a failed container's output for the report of a rollback
	Evict  rebalance.Evict                                         // stops the pods that the rebalancer has replaced
	Guests []guests.Guest                                          // the embedded Kubernetes controllers
	Client func(life context.Context, account string) *rest.Config // of the guests
}

func (d ControlDeps) guestsConfig() guests.Config {
	return guests.Config{Kernel: d.Kernel, Hub: d.Journal.Hub(), Guests: d.Guests, Client: d.Client, CA: d.Signer}
}

func (d ControlDeps) registryConfig() registry.Config {
	return registry.Config{
		Journal: d.Journal, Epoch: d.Epoch, Node: d.Node, Seal: d.Seal, PodCIDR: d.Pods, PodCIDR6: d.Pods6, NodeBits: d.NodeBits, Services: d.Services, Kernel: d.Kernel,
	}
}

func (d ControlDeps) livenessConfig() heartbeats.Config {
	return heartbeats.Config{Deps: d.Reconciler(), Patience: d.Patience, Epoch: d.Epoch, Verify: d.Journal.VerifyLeader, Node: d.Node, Log: d.Log, Leadership: d.Leadership}
}

// Reconciler returns the dependencies of a reconcile loop.
func (d ControlDeps) Reconciler() reconcile.Deps {
	return reconcile.Deps{Hub: d.Journal.Hub(), Registry: d.PID(RegistryPath), Kernel: d.Kernel, Admit: d.Admit, PreparePod: preparePod}
}

// NodeDeps holds the dependencies of the node tree.
type NodeDeps struct {
	Shared
	Hooks Hooks

	// The cluster.
	Registry func() *actor.PID // receives writes
	Liveness func() *actor.PID // receives heartbeats
	Lease    heartbeat.Lease   // for at-most-once pods
	Feed     feed.Feed         // this node's watch stream
	Hub      *journal.Hub      // this node's in-memory replica
	Joined   bool              // the node is a member of a cluster, which created its Node
	Clocks   clock.Peers       // nil: clocks are not compared

	// The Node object. The functions can be nil.
	Host        Host
	Annotations map[string]string
	Labels      map[string]string
	Version     string
	Gates       []features.Feature // of the optional features
	MaxPods     int64              // 0: 110
	Devices     func() map[string]container.Offer
	KubeletPort func() int32                                // 0 while the kubelet API is not served
	Reserved    func(context.Context) (api.Reserved, error) // what Services must not take from this node
	Inspect     func(context.Context) host.Health           // finds problems of the host
	Health      func() heartbeat.Health                     // of the disk and the replica

	Registration machine.Registration // from the agent's settings

	// Pods and images. The functions can be nil.
	Runtime   container.Runtime
	Layers    eviction.Layers // can be nil
	Volumes   Volumes
	External  volumes.External  // may be nil
	DRA       podworker.Devices // prepares the devices of ResourceClaims
	Probes    Probes
	Disk      Disk
	Machine   pod.Machine   // the node's settings that shape its pods, such as cluster DNS
	Backoff   time.Duration // before a container's second restart; 0: 10 s
	ImageGC   func() images.GC
	ImageKeys func() *pod.Keyring
	Evicted   func(*corev1.Pod) // counts node-pressure evictions
	Stat      func(hostPath string) (fs.FileInfo, error)

	ImageSources images.SourceRecorder // optional

	KeepFiles pod.KeepFiles   // nil: a container's files are always deleted with its pod
	KeptFiles keptfiles.Disks // lists what KeepFiles has kept

	BackoffFloor   time.Duration    // the lowest cap that a pod can set for its back-off; 0: 1 s
	ImageProviders images.Providers // nil: there are no credential provider plugins

	// The network.
	Public             netip.Addr            // the address at which others reach the node
	Public6            netip.Addr            // its IPv6 address; invalid if it has none, or the cluster is not dual-stack
	Private            netip.Addr            // the host's own address, behind NAT
	MeshAddress        netip.Addr            // invalid unless other nodes reach the agent through WireGuard
	Sites              netproxy.Sites        // of the WireGuard mesh; nil on a single node
	Table              netproxy.Table        // for Services
	Table6             netproxy.Table        // the same for IPv6; nil unless the cluster is dual-stack
	Connections        proxy.Connections     // optional
	Checks             netproxy.HealthChecks // of load balancers
	Filter             netproxy.Filter       // for NetworkPolicies
	Filter6            netproxy.Filter       // the same for IPv6; nil unless the cluster is dual-stack
	LinkFilter         netproxy.LinkFilter   // nil unless CNI plugins provide the pod network
	Routes             netproxy.Routes       // to the pods of other nodes
	Firewalls          netproxy.Firewalls    // of the host
	DNS                resolver.DNS
	DNSListener        netip.AddrPort // invalid: port 53 is not translated
	LocalhostNodePorts bool
	OtherPolicies      bool // see ruleset.Env
	ClusterDNSPort     bool // see proxy.Config
	CNIChain           bool // plugins run after the built-in pod network
	NoServiceRules     bool // another program forwards the traffic of Services
	NoNetworkPolicies  bool // another program enforces NetworkPolicies

	SourceExemptions netproxy.SourceExemptions // nil if CNI plugins provide the pod network

	// Only servers have these.
	History          history.Store
	Snapshots        snapshots.Store // also nil if they are turned off
	SnapshotInterval time.Duration
}

// Hooks are the points at which features take part in a pod's lifecycle. Each can be nil.
type Hooks struct {
	Images     images.Cluster            // is asked for an image before its registry
	CheckPorts []func(*corev1.Pod) error // each can withhold a pod's host ports
	Drain      func() *actor.PID         // is asked to drain a terminating pod
}

// Host inspects the operating system. runtime/host implements it.
type Host interface {
	machine.Host
	usage.Host
}

// Probes runs probes and lifecycle hooks. runtime/probe implements it.
type Probes interface {
	probe.Port
	containerworker.Hooks
}

// Disk stores the pods' files. runtime/poddir implements it.
type Disk interface {
	pods.Disk
	podworker.Disk
	containerworker.Disk
	eviction.Disk
}

func (d NodeDeps) imagesConfig() images.Config {
	return images.Config{
		Kernel: d.Kernel, Log: d.Log, Runtime: d.Runtime, Feed: d.Feed, GC: d.ImageGC, Keys: d.ImageKeys, Providers: d.ImageProviders,
		Cluster: d.Hooks.Images, Copies: d.PID(ImageCopiesPath), Sources: d.ImageSources,
	}
}

// ClusterImages distributes pushed and loaded images. apiserver/clusterimages implements it.
type ClusterImages interface {
	images.Cluster
	imagecopies.Port
}

func (d NodeDeps) evictionConfig() eviction.Config {
	return eviction.Config{
		Kernel: d.Kernel, Log: d.Log, Registry: d.Registry, Images: d.PID(ImagesPath), Pods: d.PID(PodsPath),
		Feed: d.Feed, Runtime: d.Runtime, Host: d.Host, Disk: d.Disk, Layers: d.Layers, Evicted: d.Evicted,
	}
}

func (d NodeDeps) historyConfig() history.Config {
	return history.Config{Kernel: d.Kernel, Hub: d.Hub, Store: d.History}
}

func (d NodeDeps) snapshotsConfig() snapshots.Config {
	return snapshots.Config{Kernel: d.Kernel, Log: d.Log, Store: d.Snapshots, Interval: d.SnapshotInterval}
}

func (d NodeDeps) heartbeatConfig() heartbeat.Config {
	return heartbeat.Config{Kernel: d.Kernel, Log: d.Log, Node: d.Node, Leader: d.Liveness, Registry: d.Registry, Lease: d.Lease, Local: d.Heartbeats, Health: d.Health}
}

// ClusterDeps holds the dependencies of the cluster tree.
type ClusterDeps struct {
	Shared
	// Gate returns a node's gate actor; nil if its address is not known.
	Gate func(node string) *actor.PID
	// Servers are the nodes that may know who leads, sorted.
	Servers func() []string
	// Leadership returns the current leader.
	Leadership func() gate.Leadership
	// Authorize checks another node's changes.
	Authorize func(who pki.Identity, changes ...command.Change) error
	// ReadIndex confirms this node's leadership, and returns the sequence number for a linearizable read.
	ReadIndex func(context.Context) (uint64, error)
	// Sequence returns the last sequence number in the local replica.
	Sequence func() uint64
	// Reached waits until the local replica has a sequence number.
	Reached func(ctx context.Context, sequence uint64) error
}

func (d ClusterDeps) linkConfig() link.Config {
	return link.Config{
		Kernel: d.Kernel, Node: d.Node, Servers: d.Servers, Gate: d.Gate,
		Leader: func() string { return d.Leadership().Leader }, Reached: d.Reached, Heartbeats: d.Heartbeats,
	}
}

func (d ClusterDeps) gateConfig() gate.Config {
	return gate.Config{
		Kernel: d.Kernel, Log: d.Log, Registry: d.PID(RegistryPath), Liveness: d.PID(LivenessPath), Link: d.PID(LinkPath), Gate: d.Gate,
		Leadership: d.Leadership, Authorize: d.Authorize, ReadIndex: d.ReadIndex, Sequence: d.Sequence,
	}
}
