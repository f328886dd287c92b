// Package devices implements the kubelet side of the device plugin API
// (https://kubernetes.io/docs/concepts/extend-kubernetes/compute-storage-net/device-plugins/).
// Plugins register on a socket and advertise their devices. This package assigns
// devices to containers and gets the required container settings from the plugins.
package devices

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/runtime/container"
)

// callTimeout limits calls to a plugin. It is kubelet's timeout for PreStartContainer.
const callTimeout = pluginapi.KubeletPreStartContainerRPCTimeoutInSecs * time.Second

// Plugins manages a node's device plugins. It implements [container.Devices].
type Plugins struct {
	pluginapi.UnimplementedRegistrationServer
	log    *slog.Logger
	dir    string
	server *grpc.Server

	mu      sync.Mutex
	plugins map[string]*plugin // by resource
	ledger  *ledger
}

// plugin is a registered, connected device plugin.
type plugin struct {
	pluginapi.DevicePluginClient
	conn    *grpc.ClientConn
	options *pluginapi.DevicePluginOptions
	healthy map[string]bool // by device ID; replaced as a whole, under Plugins.mu
}

// Open loads the device allocations from file.
func Open(file string, log *slog.Logger) (*Plugins, error) {
	l, err := openLedger(file)
	if err != nil {
		return nil, err
	}
	return &Plugins{log: log, plugins: map[string]*plugin{}, ledger: l}, nil
}

// Listen serves plugin registration in dir. It first removes all sockets there, which signals running plugins to
// register again.
func (p *Plugins) Listen(dir string) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	old, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range old {
		if e.Type()&fs.ModeSocket == 0 {
			continue
		}
		if err := os.Remove(filepath.Join(dir, e.Name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	l, err := net.Listen("unix", filepath.Join(dir, filepath.Base(pluginapi.KubeletSocket)))
	if err != nil {
		return err
	}
	p.dir = dir
	p.server = grpc.NewServer(grpc.WaitForHandlers(true))
	pluginapi.RegisterRegistrationServer(p.server, p)
	go func() {
		if err := p.server.Serve(l); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			p.log.Error("the device plugin registration server stopped", "error", err)
		}
	}()
	return nil
}

// Close disconnects all plugins. Containers keep their devices.
func (p *Plugins) Close() {
	if p.server != nil {
		p.server.Stop()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, client := range p.plugins {
		client.conn.Close()
	}
	clear(p.plugins)
}

// Register implements [pluginapi.RegistrationServer].
func (p *Plugins) Register(ctx context.Context, r *pluginapi.RegisterRequest) (*pluginapi.Empty, error) {
	resource := r.GetResourceName()
	switch {
	case r.GetVersion() != pluginapi.Version:
		return nil, status.Errorf(codes.InvalidArgument, "device plugin API version %q is not supported: use %s", r.GetVersion(), pluginapi.Version)
	case !fit.Extended(corev1.ResourceName(resource)):
		return nil, status.Errorf(codes.InvalidArgument, "resource %q: the name must be DOMAIN/NAME, with a domain outside kubernetes.io", resource)
	case !filepath.IsLocal(r.GetEndpoint()):
		return nil, status.Errorf(codes.InvalidArgument, "endpoint %q of %s: must be a socket in %s", r.GetEndpoint(), resource, pluginapi.DevicePluginPath)
	}
	client, err := connect(ctx, filepath.Join(p.dir, r.GetEndpoint()))
	if err != nil {
		return nil, status.Errorf(codes.Unavailable, "endpoint %q of %s: %v: start serving on it before registering", r.GetEndpoint(), resource, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.ledger.addResource(resource); err != nil {
		return nil, errors.Join(err, client.conn.Close())
	}
	if before := p.plugins[resource]; before != nil {
		before.conn.Close()
	}
	p.plugins[resource] = client
	p.log.Info("device plugin registered", "resource", resource)
	go p.watch(resource, client)
	return &pluginapi.Empty{}, nil
}

func connect(ctx context.Context, socket string) (*plugin, error) {
	conn, err := grpc.NewClient("passthrough:///localhost", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		}))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	client := &plugin{DevicePluginClient: pluginapi.NewDevicePluginClient(conn), conn: conn}
	if client.options, err = client.GetDevicePluginOptions(ctx, &pluginapi.Empty{}, grpc.WaitForReady(true)); err != nil {
		return nil, errors.Join(fmt.Errorf("get the device plugin's options: %w", err), conn.Close())
	}
	return client, nil
}

// watch follows a plugin's devices until its connection ends.
func (p *Plugins) watch(resource string, client *plugin) {
	defer client.conn.Close()
	lists, err := client.ListAndWatch(context.Background(), &pluginapi.Empty{})
	for err == nil {
		var list *pluginapi.ListAndWatchResponse
		list, err = lists.Recv() // after an error, list is nil and no device stays healthy
		healthy := map[string]bool{}
		for _, d := range list.GetDevices() {
			healthy[d.GetID()] = d.GetHealth() == pluginapi.Healthy
		}
		p.mu.Lock()
		client.healthy = healthy
		p.mu.Unlock()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.plugins[resource] == client {
		delete(p.plugins, resource)
		p.log.Warn("device plugin disconnected", "resource", resource, "error", err)
	}
}

// Offers returns the device counts of every resource that was ever registered on this node. They are zero while
// the plugin is disconnected.
func (p *Plugins) Offers() map[string]container.Offer {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := map[string]container.Offer{}
	for resource := range p.ledger.grants {
		var o container.Offer
		if client := p.plugins[resource]; client != nil {
			for _, healthy := range client.healthy {
				o.All++
				if healthy {
					o.Healthy++
				}
			}
		}
		all[resource] = o
	}
	return all
}
