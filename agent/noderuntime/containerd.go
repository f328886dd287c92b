package noderuntime

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/internal/agentdirs"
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
	o := r.settings
	address = o.Containerd
	// Keep the previous agent's containerd: in another one, all containers would start a second time.
	last, known, err := o.Dirs().Read()
	if err != nil {
		return "", err
	}
	private := address == "" && !isListening(hostContainerd)
	if address == "" && known {
		if private = last.PrivateContainerd; !private {
			address = last.Containerd
		}
	}
	network, err := agentdirs.Network()
	if err != nil {
		return "", err
	}
	switch {
	case private:
		if r.daemon, err = ctrd.Private(ctx, r.private()); err != nil {
			return "", err
		}
		address = r.daemon.Address
	case address == "":
		address = hostContainerd
	}
	// The next agent and "troupe down --purge" rely on the record, so it must name a working socket.
	if address != last.Containerd {
		if err := awaitContainerd(ctx, address); err != nil {
			return "", err
		}
	}
	return address, o.Dirs().Write(agentdirs.Settings{
		Node: o.Name, RunDir: o.RunDir, Socket: o.Socket, Containerd: address, ContainerdNamespace: o.ContainerdNamespace,
		PrivateContainerd: private, CgroupParent: o.CgroupParent, PodCIDR: o.Pods.String(), ServiceCIDR: o.Services.String(), ClusterDomain: o.ClusterDomain,
		Network: network, PodCIDR6: o.Network.Pods6, ServiceCIDR6: o.Network.Services6, CNI: o.Network.CNI,
		CNIConfDir: o.CNI.ConfDir, CNIBinDir: o.CNI.BinDir, CNIChain: o.CNI.Chain,
	})
}

func (r *Runtime) private() ctrd.PrivateConfig {
	return ctrd.PrivateConfig{RunDir: r.settings.RunDir, DataDir: r.settings.DataDir, Log: r.log}
}

// Services returns the supervisor of the private containerd, if there is one. The daemon outlives it.
func (r *Runtime) Services() []lifecycle.Service {
	daemon := r.daemon
	if daemon == nil {
		return nil
	}
	return []lifecycle.Service{{Name: "containerd", Purpose: "restarts the private containerd", Run: func(ctx context.Context) (err error) {
		if daemon == nil {
			starting, cancel := context.WithTimeout(context.WithoutCancel(ctx), startTimeout) // cancellation would kill the daemon
			defer cancel()
			if daemon, err = ctrd.Private(starting, r.private()); err != nil {
				return err
			}
		}
		if err := daemon.Wait(ctx); err != nil {
			return err
		}
		daemon = nil
		return errors.New("containerd exited")
	}}}
}

// awaitContainerd waits for a containerd that may still be starting.
func awaitContainerd(ctx context.Context, address string) error {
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
