// Package nodehost connects the node tree to a real host: its volumes, kernel tables, DNS server
// and health checks.
// The node tree is the actors that do the work of kubelet and kube-proxy.
package nodehost

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/node/images"
	"github.com/troupe-sh/troupe/actors/node/machine"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/credentials"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/member"
	"github.com/troupe-sh/troupe/agent/noderuntime"
	"github.com/troupe-sh/troupe/agent/poddns"
	"github.com/troupe-sh/troupe/agent/replica"
	"github.com/troupe-sh/troupe/agent/serving"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/dns/server"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/netproxy/route"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/credentialprovider"
	"github.com/troupe-sh/troupe/runtime/ctrd"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/disk/freezeorder"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/poddir"
	"github.com/troupe-sh/troupe/runtime/podresources"
	"github.com/troupe-sh/troupe/runtime/probe"
)

// Config is what the node tree needs of the rest of the agent.
type Config struct {
	Settings    *settings.Settings
	Agent       *agent.Agent
	Cluster     *member.Cluster // nil on a single node
	Credentials *credentials.Credentials
	Replica     *replica.Replica
	Runtime     *noderuntime.Runtime
	API         *serving.Server
	Disks       *disk.Store
	ListenDNS   func(context.Context, netip.AddrPort) (*net.UDPConn, *net.TCPListener, error)
	Exit        lifecycle.Exit
	Monitor     *hang.Monitor // checks the liveness of helper processes; optional
}

// Node is the host's side of the node tree.
type Node struct {
	Config
	Deps     actors.NodeDeps
	Services []lifecycle.Service

	dns          *server.Server
	dnsClients   *poddns.Runtime
	resolvConf   atomic.Pointer[container.DNS] // the host's
	imageGC      atomic.Pointer[images.GC]
	registryAuth atomic.Pointer[pod.Keyring]
	lastHealth   atomic.Pointer[host.Health]
	writes       kernelWrites // tracks the failures to configure the kernel's network
}

// Open inspects the host and creates the adapters. The mounter process runs until ctx ends.
func Open(ctx context.Context, c Config) (*Node, error) {
	n := &Node{Config: c}
	s, log := c.Settings, c.Agent.Log
	deps := actors.NodeDeps{
		Feed: feed.FromHub(c.Replica.Hub(), s.Name), Lease: c.Cluster.Lease(c.Runtime.Keeper), Clocks: member.Clocks{Cluster: c.Cluster},
		Inspect: n.hostHealth(), Health: n.memberHealth(),
		Probes:  probe.NewWithOutputCheck(c.Runtime.Containers, c.Runtime.Keeper.OutputBlocked),
		Devices: c.Runtime.Devices.Offers,
		Disk:    archivingDisk{poddir.New(s.DataDir, log), c.Runtime.DeletedLogs, log},
		Layers:  c.Runtime.Containers,
		Stat:    os.Stat,
		ImageGC: func() images.GC { return *n.imageGC.Load() }, ImageKeys: n.registryAuth.Load, ImageSources: c.Runtime.Containers,
		DNSListener: netip.AddrPortFrom(s.Services.DNS(), server.Port), NoServiceRules: !s.ServiceRules, NoNetworkPolicies: !s.NetworkPolicies,
		Snapshots: c.Replica.ScheduledSnapshots(c.Agent), SnapshotInterval: s.Snapshots.Interval.Duration,
		Version: build.KubeletVersion(), MaxPods: int64(s.MaxPods), Backoff: s.RestartBackoff.Duration, BackoffFloor: s.RestartBackoffFloor.Duration,
		MeshAddress: c.Cluster.MeshAddress(), CNIChain: s.CNI.Chain != "",
	}
	address := s.Address
	if c.Cluster != nil {
		address = c.Cluster.Address()
		deps.Annotations = c.Cluster.Annotations()
		deps.Feed = c.Cluster.Feed()
	} else { // in a cluster, joining sets the role
		deps.Labels = map[string]string{"node-role.kubernetes.io/control-plane": ""}
		deps.Annotations = map[string]string{}
	}
	if !c.Cluster.IsWorker() {
		deps.Annotations[kubeversion.Annotation] = kubescheme.Emulated().String()
	}
	deps.Annotations = n.withNetworkAnnotation(deps.Annotations)
	deps.Registration = machine.Registration{
		Labels: s.Registration.Labels, Taints: s.NewNode().Spec.Taints, ProviderID: s.Node.ProviderID,
		ExternalIPs: s.Registration.ExternalIPs, ExternalCloud: s.ExternalCloud(),
	}
	if p := s.ImageCredentialProvider; p.Config != "" {
		providers, err := credentialprovider.Load(p.Config, p.BinDir, log) // its helper processes exit with the agent
		if err != nil {
			return nil, fmt.Errorf("--image-credential-provider-config: %w", err)
		}
		deps.ImageProviders = providers
	}
	localHost := s.NewHost(address)
	localHost.Cgroup, localHost.ExclusiveCores = s.CgroupParent, s.ExclusiveCores
	facts, err := localHost.Facts(ctx)
	if err != nil {
		return nil, fmt.Errorf("inspect the host: %w", err)
	}
	// reclaimingHost trims the logs of deleted pods before it measures free space, so they never cause an
	// eviction.
	deps.Host = reclaimingHost{localHost, c.Runtime.DeletedLogs}
	deps.Public, deps.Public6 = facts.Addr, facts.Addr6
	deps.Machine = n.podEnvironment(localHost, facts, deps.Feed)
	if deps.MeshAddress.IsValid() {
		addrs := []netip.Addr{deps.MeshAddress}
		if s.Network.DualStack() {
			addrs = append(addrs, c.Agent.Mapping().Addr(deps.MeshAddress)) // the corresponding IPv6 address
		}
		deps.Machine.Addrs = func() []netip.Addr { return addrs }
	}
	if deps.Private, err = localHost.Behind(); err != nil { // valid only behind NAT
		return nil, err
	}
	if err := n.openDNS(deps.DNSListener); err != nil {
		return nil, err
	}
	auth, err := ReadRegistryAuth(s.RegistryAuth)
	if err != nil {
		return nil, err
	}
	n.Reload(s, auth)
	routes, err := route.OpenFor(0, s.Network) // 0: the agent's own network namespace
	if err != nil {
		return nil, err
	}
	volumes, err := n.openVolumes(ctx, deps.Machine)
	if err != nil {
		return nil, err
	}
	deps.Volumes, deps.External = volumes, volumes
	deps.DRA = volumes.Storage.External
	n.Services, deps.KubeletPort = c.API.KubeletAPI(ctx, deps.Machine.Addrs, deps.Private)
	reserved := &host.Reservations{Ranges: c.Agent.Ranges(), APIPort: uint16(s.Port), KubeletPort: deps.KubeletPort, Public: deps.Public, Private: deps.Private}
	reserved.ConsulHost, reserved.ConsulPort = s.ConsulEndpoint()
	reserved.Mesh = c.Cluster.Mesh().ReservedEndpoints
	n.reserveHostPorts(&deps, reserved)
	c.Runtime.CheckAttached = n.checkAttached
	c.Agent.Metrics.MustRegister(n.dns, c.Disks)
	deps.DNS = n.dns
	if deps.Runtime, err = n.connectPodsToDNS(n.recordActivity(), deps.Machine.ClusterDNS); err != nil {
		return nil, err
	}
	deps.KeepFiles, deps.KeptFiles = n.keepFiles, c.Disks
	n.markLastingContainers(ctx)
	deps.Routes = routes
	deps.Reserved = reserved.Scan
	n.openServiceRules(&deps)
	n.openPolicies(&deps)
	n.writes.track(&deps)
	n.setObservers(routes)
	n.Deps = n.withMetrics(deps)
	n.Services = append(n.Services, n.services(facts.Addr)...)
	return n, nil
}

func (n *Node) services(address netip.Addr) []lifecycle.Service {
	resources := &podresources.Server{Pods: n.nodePods, Devices: n.Runtime.Devices, CPUs: n.Runtime.Containers}
	watch := &addressWatch{address: address}
	return []lifecycle.Service{
		{Name: "dns", Purpose: "serves the cluster DNS", Run: n.dns.Run},
		{Name: "resolv-conf", Purpose: "applies changes of the host's resolv.conf", Run: lifecycle.Loop(n.followResolvConf)},
		{Name: "pod-resources", Purpose: "serves the pod-resources API", Run: func(ctx context.Context) error { return resources.Serve(ctx, n.podResourcesDir()) }},
		{Name: "mount-order", Purpose: "orders the volumes' mounts, so that a VM snapshot can freeze them", Run: func(ctx context.Context) error {
			return freezeorder.Keep(ctx, disk.Dir(n.Settings.DataDir), n.Agent.Log)
		}},
		{Name: "helper-logs", Purpose: "limits the logs of the keeper, the ingress proxy and containerd", Run: lifecycle.Loop(n.trimHelperLogs)},
		{Name: "address-change", Purpose: "restarts the agent when the host gets another address", Run: lifecycle.Loop(func(ctx context.Context) { n.followAddress(ctx, watch) })},
	}
}

// podEnvironment returns the properties of the node that go into the specs of its containers.
func (n *Node) podEnvironment(h *host.Host, facts host.Facts, objects feed.Feed) pod.Machine {
	s := n.Settings
	_, allocatable := facts.Capacity()
	return pod.Machine{
		Name: s.Name, Addrs: h.Addrs, Memory: facts.Memory, PIDs: int64(s.PodPidsLimit), Allocatable: allocatable, LogDir: poddir.LogDir(s.DataDir),
		ClusterDomain: s.ClusterDomain, ClusterDNS: s.Services.DNS(), Services: objects.Services,
		Shared: objects.All, DevicePlugins: n.Runtime.DevicePluginDir(), PodResources: n.podResourcesDir(),
		DNS: func() container.DNS { return *n.resolvConf.Load() },
		Confinement: pod.Confinement{
			SeccompUnconfined: !s.SeccompDefault, AppArmor: ctrd.AppArmorEnabled(),
			RestrictSysctls: s.UnsafeSysctls != "*", UnsafeSysctls: config.Sysctls(s.UnsafeSysctls),
		},
	}
}

// Reload applies the node's settings that can change at run time.
func (n *Node) Reload(s *settings.Settings, registryAuth *pod.Keyring) {
	n.registryAuth.Store(registryAuth)
	n.imageGC.Store(&images.GC{High: s.ImageGC.HighPercent, Low: s.ImageGC.LowPercent, MinAge: s.ImageGC.MinAge.Duration})
	n.customizeDNS(s.DNS.Parse())
}

// ReadRegistryAuth reads the node's credentials for image registries; nil if file is empty.
func ReadRegistryAuth(file string) (*pod.Keyring, error) {
	if file == "" {
		return nil, nil
	}
	b, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("registryAuth: %w", err)
	}
	keys, err := pod.ParseKeyring(b)
	if err != nil {
		return nil, fmt.Errorf("registryAuth: %s: %w", file, err)
	}
	return keys, nil
}

// podResourcesDir is what pods get when they mount kubelet's pod-resources directory.
func (n *Node) podResourcesDir() string {
	return filepath.Join(n.Settings.RunDir, agentdirs.PodResources)
}

// nodePods returns the pods that are bound to this node.
func (n *Node) nodePods() ([]*corev1.Pod, error) {
	pods, _, err := feed.FromHub(n.Replica.Hub(), n.Settings.Name).Pods()
	return pods, err
}
