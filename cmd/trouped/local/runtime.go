package local

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/internal/place"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
	"github.com/troupe-sh/troupe/runtime/devices"
	"github.com/troupe-sh/troupe/runtime/keeper"
)

const (
	// machineContainerd is where a machine's own containerd listens.
	machineContainerd = "/run/containerd/containerd.sock"
	dialWait          = 2 * time.Second
	startWait         = 30 * time.Second
	reachAgain        = 100 * time.Millisecond
)

// openRuntime starts or finds the keeper and containerd.
func (p *process) openRuntime(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	keeperPath, err := beside("troupe-keeper")
	if err != nil {
		return err
	}
	address, err := p.findContainerd(ctx)
	if err != nil {
		return err
	}
	o := p.settings
	p.keeper, err = keeper.Start(ctx, keeper.Config{Path: keeperPath, RunDir: o.RunDir, DataDir: o.DataDir, Log: p.log})
	if err != nil {
		return err
	}
	handlers, err := config.Handlers(o.Runtimes)
	if err != nil {
		return err
	}
	if p.devices, err = devices.Open(filepath.Join(o.DataDir, "devices.json"), p.log); err != nil {
		return err
	}
	if err := p.devices.Listen(p.devicePlugins()); err != nil {
		p.log.Warn("device plugins cannot register", "error", err)
	}
	shimPath, err := beside(container.Shim)
	if err != nil {
		p.log.Warn("using containerd's default shim, so containers start more slowly", "error", err)
	}
	connected, err := ctrd.Connect(ctx, ctrd.Config{
		Address: address, Namespace: o.ContainerdNamespace, RunDir: o.RunDir, DataDir: o.DataDir, ExclusiveCores: o.ExclusiveCores,
		CgroupParent: o.CgroupParent, Logs: p.publishLogs(), KeeperPath: keeperPath, CertsDir: o.CertsDir, HostPorts: p.hostPorts, Log: p.log,
		ShimPath: shimPath, Runtimes: handlers, Peers: p.imagePeers, Node: o.Name, Devices: p.devices, CDIDirs: filepath.SplitList(o.CDIDirs),
	})
	if err != nil {
		return err
	}
	p.runtime, p.layer = connected, connected.Layer
	return nil
}

func (p *process) devicePlugins() string { return filepath.Join(p.settings.RunDir, "device-plugins") }

// findContainerd starts or finds containerd, and notes for others where it is.
func (p *process) findContainerd(ctx context.Context) (address string, err error) {
	o := p.settings
	address = o.Containerd
	// What runs already runs in the containerd of last time, and stays there:
	// in another one everything would be started a second time.
	last, known, err := o.Dirs().Read()
	if err != nil {
		return "", err
	}
	private := address == "" && !answers(machineContainerd)
	if address == "" && known {
		if private = last.PrivateContainerd; !private {
			address = last.Containerd
		}
	}
	network, err := place.Network()
	if err != nil {
		return "", err
	}
	switch {
	case private:
		daemon, err := ctrd.Private(ctx, p.private())
		if err != nil {
			return "", err
		}
		address = daemon.Address
		go p.superviseContainerd(daemon)
	case address == "":
		address = machineContainerd
	}
	// The next agent, and who removes this one, go by what is written here.
	if address != last.Containerd {
		if err := reach(ctx, address); err != nil {
			return "", err
		}
	}
	return address, o.Dirs().Write(place.Settings{
		Node: o.Name, RunDir: o.RunDir, Socket: o.Socket, Containerd: address, ContainerdNamespace: o.ContainerdNamespace,
		PrivateContainerd: private, CgroupParent: o.CgroupParent, PodCIDR: o.Pods.String(), ServiceCIDR: o.Services.String(), ClusterDomain: o.ClusterDomain,
		Network: network,
	})
}

func (p *process) private() ctrd.PrivateConfig {
	return ctrd.PrivateConfig{RunDir: p.settings.RunDir, DataDir: p.settings.DataDir, Log: p.log}
}

// superviseContainerd starts the private containerd again when it ends. It goes
// on until the process ends, which the daemon outlives.
func (p *process) superviseContainerd(daemon *ctrd.Daemon) {
	wait := func(d *ctrd.Daemon) error { return d.Wait(context.Background()) }
	keepUp(p.log.With("program", "containerd"), daemon, wait, func() (*ctrd.Daemon, error) {
		ctx, cancel := context.WithTimeout(context.Background(), startWait)
		defer cancel()
		return ctrd.Private(ctx, p.private())
	})
}

// reach returns when somebody listens at containerd's address, which may still start.
func reach(ctx context.Context, address string) error {
	for {
		c, err := net.DialTimeout("unix", address, dialWait)
		if err == nil {
			return c.Close()
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("no containerd at %s: start it, or specify its socket with --containerd: %w", address, err)
		case <-time.After(reachAgain):
		}
	}
}

// answers tells whether somebody listens on a unix socket.
func answers(socket string) bool {
	c, err := net.DialTimeout("unix", socket, dialWait)
	if err != nil {
		return false
	}
	c.Close()
	return true
}

// beside finds a program that stands beside this one.
func beside(name string) (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	path := filepath.Join(filepath.Dir(self), name)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("%s must be in the same directory as trouped: %w", name, err)
	}
	return path, nil
}
