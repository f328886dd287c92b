package local

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strconv"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/node/images"
	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/firewall"
	"github.com/troupe-sh/troupe/netproxy/healthcheck"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/route"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/poddir"
	"github.com/troupe-sh/troupe/runtime/probe"
	"github.com/troupe-sh/troupe/runtime/volume"
)

const dnsPort = 53

// startMachine starts the node tree.
func (p *process) startMachine(ctx context.Context) error {
	address := p.settings.Address
	var annotations map[string]string
	if p.cluster != nil {
		address, annotations = p.cluster.address, p.cluster.annotations()
	}
	machine := host.New(p.settings.DataDir, address)
	machine.Cgroup, machine.ExclusiveCores = p.settings.CgroupParent, p.settings.ExclusiveCores
	facts, err := machine.Facts(ctx)
	if err != nil {
		return fmt.Errorf("inspect the host: %w", err)
	}
	private, err := machine.Behind()
	if err != nil {
		return err
	}
	dns, err := host.DNS()
	if err != nil {
		return err
	}
	p.dns.Store(&dns)
	p.setGC()
	keys, err := readKeys(p.settings.RegistryAuth)
	if err != nil {
		return err
	}
	p.keys.Store(keys)
	_, allocatable := facts.Capacity()
	wanted := feed.FromHub(p.hub(), p.settings.Name)
	if p.cluster != nil {
		wanted = feed.OfMember(p.hub(), p.settings.Name)
	}
	m := pod.Machine{
		Name: p.settings.Name, Addrs: machine.Addrs, Memory: facts.Memory, PIDs: int64(p.settings.PodPidsLimit), Allocatable: allocatable, LogDir: poddir.LogDir(p.settings.DataDir),
		ClusterDomain: p.settings.ClusterDomain, ClusterDNS: p.settings.Services.DNS(), Services: wanted.Services,
		Shared: wanted.All, DevicePlugins: p.devicePlugins(), PodResources: p.podResourcesDir(),
		DNS: func() container.DNS { return *p.dns.Load() },
		Confinement: pod.Confinement{
			SeccompUnconfined: !p.settings.SeccompDefault, AppArmor: ctrd.AppArmorEnabled(),
			RestrictSysctls: p.settings.UnsafeSysctls != "*", UnsafeSysctls: config.Sysctls(p.settings.UnsafeSysctls),
		},
	}
	p.startDNS(ctx)
	p.hostPorts.Log = p.log
	paths, err := route.Open(0)
	if err != nil {
		return err
	}
	tokens, err := p.podTokens()
	if err != nil {
		return err
	}
	volumes := volume.New(p.settings.DataDir, m, tokens)
	volumes.SaveTokens(p.tokenCipher())
	p.volumes.Store(volumes)
	if volumes.Storage, err = p.storage(ctx); err != nil {
		return err
	}
	reserved := &host.Reservations{Ranges: p.agent.Ranges(), APIPort: uint16(p.settings.Port), Public: facts.Addr, Private: private}
	reserved.KubeletPort = p.serveKubeletAPI(ctx, machine.Addrs, private)
	go p.servePodResources(ctx)
	reserved.ConsulHost, reserved.ConsulPort = p.settings.ConsulEndpoint()
	table := netproxy.Measure(nft.New(0))
	p.agent.Metrics.MustRegister(p.names, table, p.disks)
	go p.followAddress(ctx, facts.Addr)
	sleep := p.sleepDeps(table)
	return p.agent.StartMachine(p.measured(actors.MachineDeps{
		KubeletPort: reserved.KubeletPort, Inspect: p.hostHealth(), Health: p.memberHealth(),
		Lease: p.lease(), Feed: wanted, Runtime: p.runtime, Volumes: volumes, Probes: probe.New(p.runtime),
		Host: reclaimingHost{machine, p.deletedLogs()}, Disk: p.archivingLogs(poddir.New(p.settings.DataDir, p.log)), Machine: m, DNS: p.names,
		Table: sleep.Table, Sleep: sleep, Checks: healthcheck.New(p.log), Filter: nft.NewFilter(0), Routes: paths, Firewalls: firewall.New(0),
		Labels:      p.roleLabels(),
		Annotations: annotations, Public: facts.Addr, Private: private, Version: build.KubeletVersion(), MaxPods: int64(p.settings.MaxPods),
		Clocks:  peerClocks{p},
		Backoff: p.settings.RestartBackoff.Duration, Devices: p.devices.Offers,
		ImageGC: func() images.GC { return *p.gc.Load() }, ImageKeys: p.keys.Load, Reserved: reserved.Scan, Ingress: p.ingressDeps(),
		DNSListener: p.settings.dnsListener(), LocalhostNodePorts: p.localhostNodePorts(),
		ARP: p.floatingNetwork(cmp.Or(private, facts.Addr)), AddressPool: p.addressPool(),
		Snapshots: p.scheduledSnapshots(), SnapshotInterval: p.settings.Snapshots.Interval.Duration, ClusterImages: p.clusterImages,
	}))
}

// roleLabels marks a single node as the control plane. In a cluster, joining sets this label.
func (p *process) roleLabels() map[string]string {
	if p.cluster != nil {
		return nil
	}
	return map[string]string{"node-role.kubernetes.io/control-plane": ""}
}

// resolvers are the machine's own, as they now are.
func (p *process) resolvers() (addrs []string) {
	for _, server := range p.dns.Load().Servers {
		addrs = append(addrs, net.JoinHostPort(server, strconv.Itoa(dnsPort)))
	}
	return addrs
}
