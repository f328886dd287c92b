// Package noderuntime starts or finds what runs a node's containers: containerd, the keeper (the process
// that collects logs and restarts the agent), the registry of device plugins, and the directories for
// container logs.
package noderuntime

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"path/filepath"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/installation"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
	"github.com/troupe-sh/troupe/runtime/deletedlogs"
	"github.com/troupe-sh/troupe/runtime/devices"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/keeper"
	"github.com/troupe-sh/troupe/runtime/sandbox"
)

// Runtime is a node's open container runtime. Containers outlive it.
type Runtime struct {
	Containers  *ctrd.Runtime
	Keeper      *keeper.Client
	Devices     *devices.Plugins
	HostPorts   *nft.HostPorts
	DeletedLogs *deletedlogs.Archive
	// CheckAttached needs the cluster state, which opens later. It must be set before the first pod starts.
	CheckAttached sandbox.AttachedCheck

	daemon   *ctrd.Daemon // the private containerd; nil if the host's is used
	monitor  *hang.Monitor
	settings *settings.Settings
	log      *slog.Logger
}

// Open is [OpenMonitored] with a monitor of its own.
func Open(ctx context.Context, s *settings.Settings, peers func() map[string]http.RoundTripper, log *slog.Logger) (*Runtime, error) {
	return OpenMonitored(ctx, s, peers, hang.NewMonitor(s.Dirs().Lockfile(), log), log)
}

// OpenMonitored connects to containerd and the keeper. peers returns nodes that may have an image's layers.
func OpenMonitored(ctx context.Context, s *settings.Settings, peers func() map[string]http.RoundTripper, monitor *hang.Monitor, log *slog.Logger) (*Runtime, error) {
	r := &Runtime{settings: s, monitor: monitor, log: log, HostPorts: nft.NewHostPorts(0)} // 0: the agent's own network namespace
	r.HostPorts.Log = log
	if err := r.open(ctx, peers); err != nil {
		r.Close()
		return nil, err
	}
	r.DeletedLogs = OpenDeletedLogs(s, log)
	return r, nil
}

func (r *Runtime) open(ctx context.Context, peers func() map[string]http.RoundTripper) error {
	keeperPath, err := settings.Program("troupe-keeper")
	if err != nil {
		return err
	}
	if err := cgroup.VacateRoot(); err != nil {
		r.log.Warn("pods may fail to start", "error", err)
	}
	address, err := r.findContainerd(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	opts := r.settings
	r.Keeper, err = keeper.Start(ctx, keeper.Config{Path: keeperPath, RunDir: opts.RunDir, DataDir: opts.DataDir, Log: r.log})
	if err != nil {
		return err
	}
	handlers, err := config.Handlers(opts.Runtimes)
	if err != nil {
		return err
	}
	if r.Devices, err = devices.Open(filepath.Join(opts.DataDir, "devices.json"), r.log); err != nil {
		return err
	}
	if err := r.Devices.Listen(r.DevicePluginDir()); err != nil {
		r.log.Warn("device plugins cannot register", "error", err)
	}
	shimPath, err := findShim()
	if err != nil {
		r.log.Warn("using containerd's default shim, so containers start more slowly", "error", err)
	}
	plugins := cniSettings(opts)
	plugins.CheckAttached = func(p container.Pod, a container.Attached) error { return r.CheckAttached(p, a) }
	r.Containers, err = ctrd.Connect(ctx, ctrd.Config{
		Address: address, Namespace: opts.ContainerdNamespace, RunDir: opts.RunDir, DataDir: opts.DataDir, ExclusiveCores: opts.ExclusiveCores,
		CgroupParent: opts.CgroupParent, Logs: r.publishLogs(), KeeperPath: keeperPath, CertsDir: opts.CertsDir, HostPorts: r.HostPorts, Log: r.log,
		ShimPath: shimPath, Runtimes: handlers, Peers: peers, Node: opts.Name, Devices: r.Devices, CDIDirs: filepath.SplitList(opts.CDIDirs),
		CNI: plugins, Monitor: r.monitor, DeviceOwnership: opts.DeviceOwnership,
	})
	return err
}

// Services returns the supervisors of containerd and the keeper. Both processes outlive them.
func (r *Runtime) Services() []lifecycle.Service {
	services := []lifecycle.Service{
		lifecycle.Liveness("keeper", r.monitor, hang.Only(keeper.Process(r.settings.RunDir))),
		lifecycle.Liveness("runtime", r.monitor, hang.Only(r.containerdProcess())),
	}
	if r.daemon != nil {
		services = append(services, r.containerdService())
	}
	return services
}

// findShim returns a path that outlasts upgrades. containerd records it for each container, and
// abandons the container if the path is gone when containerd restarts.
func findShim() (string, error) {
	if _, err := settings.Program(container.Shim); err != nil {
		return "", err
	}
	return installation.Lasting(container.Shim)
}

func cniSettings(s *settings.Settings) sandbox.CNI {
	c := sandbox.CNI{
		Chain: s.CNI.Chain, BinDirs: filepath.SplitList(s.CNI.BinDir), NetnsDir: s.CNI.NetnsDir, Timeout: s.CNI.Timeout.Duration,
		NoServiceRoutes: !s.ServiceRules,
	}
	if s.Network.CNI {
		c.ConfDir = s.CNI.ConfDir
	}
	return c
}

// Close closes the connections. r can be nil.
func (r *Runtime) Close() {
	if r == nil {
		return
	}
	if r.Containers != nil {
		r.Containers.Close()
	}
	if r.Devices != nil {
		r.Devices.Close()
	}
	if r.Keeper != nil {
		r.Keeper.Close()
	}
}

// DevicePluginDir is where device plugins register.
func (r *Runtime) DevicePluginDir() string {
	return filepath.Join(r.settings.RunDir, agentdirs.DevicePlugins)
}

// Listeners lists the listening sockets in the network namespace of a running container.
func (r *Runtime) Listeners(ctx context.Context, id string) (tcp, udp []netip.AddrPort, err error) {
	c, err := r.Containers.Container(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	if c.State != container.Running || c.PID == 0 {
		return nil, nil, fmt.Errorf("container %s is not running", id)
	}
	return host.ListenersOf(c.PID)
}
