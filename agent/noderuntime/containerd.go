package noderuntime

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

const (
	// hostContainerd is where the host's own containerd listens.
	hostContainerd = "/run/containerd/containerd.sock"
	dialTimeout    = 2 * time.Second
	startTimeout   = 30 * time.Second
	dialRetry      = 100 * time.Millisecond
)

// findContainerd starts or finds containerd, and records its address in the data directory.
func (r *Runtime) findContainerd(ctx context.Context) (address string, err error) {
	opts := r.settings
	address = opts.Containerd
	// Keep the previous agent's containerd: in another one, all containers would start a second time.
	previous, hasPrevious, err := opts.Dirs().Read()
	if err != nil {
		return "", err
	}
	// A private containerd is one that the agent starts itself.
	private := address == "" && !isListening(hostContainerd)
	if address == "" && hasPrevious {
		private = previous.PrivateContainerd
		if !private {
			address = previous.Containerd
		}
	}
	network, err := agentdirs.Network()
	if err != nil {
		return "", err
	}
	switch {
	case private:
		if r.daemon, err = ctrd.Private(ctx, r.privateConfig()); err != nil {
			return "", err
		}
		address = r.daemon.Address
	case address == "":
		address = hostContainerd
	}
	// The next agent and "troupe down --purge" rely on the record, so it must name a working socket.
	if address != previous.Containerd {
		if err := awaitContainerd(ctx, address); err != nil {
			return "", err
		}
	}
	return address, opts.Dirs().Write(agentdirs.Settings{
		Node: opts.Name, RunDir: opts.RunDir, Socket: opts.Socket, Containerd: address, ContainerdNamespace: opts.ContainerdNamespace,
		PrivateContainerd: private, CgroupParent: opts.CgroupParent, PodCIDR: opts.Pods.String(), ServiceCIDR: opts.Services.String(), ClusterDomain: opts.ClusterDomain,
		Network: network, PodCIDR6: opts.Network.Pods6, ServiceCIDR6: opts.Network.Services6, CNI: opts.Network.CNI,
		CNIConfDir: opts.CNI.ConfDir, CNIBinDir: opts.CNI.BinDir, CNIChain: opts.CNI.Chain,
	})
}

func (r *Runtime) privateConfig() ctrd.PrivateConfig {
	return ctrd.PrivateConfig{RunDir: r.settings.RunDir, DataDir: r.settings.DataDir, Log: r.log, Monitor: r.monitor}
}

// containerdProcess describes containerd for liveness checks. The host's also serves other programs, so it
// is never killed.
func (r *Runtime) containerdProcess() hang.Process {
	p := hang.Process{Name: "containerd", Ping: func(ctx context.Context) error {
		_, err := r.Containers.Version(ctx)
		return err
	}}
	if r.daemon != nil {
		p.PID = hang.ListenerOf(r.daemon.Address)
	}
	return p
}

// containerdService returns the supervisor of the private containerd.
func (r *Runtime) containerdService() lifecycle.Service {
	daemon := r.daemon
	return lifecycle.Service{Name: "containerd", Purpose: "restarts the private containerd", Run: func(ctx context.Context) (err error) {
		if daemon == nil {
			starting := context.WithoutCancel(ctx) // cancellation would kill the daemon
			if daemon, err = ctrd.Private(starting, r.privateConfig()); err != nil {
				return err
			}
		}
		if err := daemon.Wait(ctx); err != nil {
			return err
		}
		daemon = nil // the error makes the supervisor call Run again, which starts a new daemon
		return errors.New("containerd exited")
	}}
}

// awaitContainerd waits for a containerd that may still be starting.
func awaitContainerd(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		c, err := net.DialTimeout("unix", address, dialTimeout)
		if err == nil {
			return c.Close()
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("no containerd at %s: start it, or specify its socket with --containerd: %w", address, err)
		case <-time.After(dialRetry):
		}
	}
}

func isListening(socket string) bool {
	c, err := net.DialTimeout("unix", socket, dialTimeout)
	if err != nil {
		return false
	}
	c.Close()
	return true
}
