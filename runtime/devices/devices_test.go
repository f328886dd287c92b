package devices_test

import (
	"context"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"k8s.io/apimachinery/pkg/util/wait"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/devices"
)

const cards = "example.com/card"

// plugin has the healthy devices a to c and an unhealthy one. It prefers the last available device.
type plugin struct {
	pluginapi.UnimplementedDevicePluginServer
	prepared atomic.Int32
}

func (*plugin) GetDevicePluginOptions(context.Context, *pluginapi.Empty) (*pluginapi.DevicePluginOptions, error) {
	return &pluginapi.DevicePluginOptions{PreStartRequired: true, GetPreferredAllocationAvailable: true}, nil
}

func (*plugin) ListAndWatch(_ *pluginapi.Empty, to grpc.ServerStreamingServer[pluginapi.ListAndWatchResponse]) error {
	err := to.Send(&pluginapi.ListAndWatchResponse{Devices: []*pluginapi.Device{
		{ID: "a", Health: pluginapi.Healthy}, {ID: "b", Health: pluginapi.Healthy}, {ID: "c", Health: pluginapi.Healthy}, {ID: "d", Health: pluginapi.Unhealthy},
	}})
	<-to.Context().Done()
	return err
}

func (*plugin) GetPreferredAllocation(_ context.Context, r *pluginapi.PreferredAllocationRequest) (*pluginapi.PreferredAllocationResponse, error) {
	all := r.ContainerRequests[0].AvailableDeviceIDs
	return &pluginapi.PreferredAllocationResponse{ContainerResponses: []*pluginapi.ContainerPreferredAllocationResponse{{DeviceIDs: all[len(all)-1:]}}}, nil
}

func (*plugin) Allocate(_ context.Context, r *pluginapi.AllocateRequest) (*pluginapi.AllocateResponse, error) {
	return &pluginapi.AllocateResponse{ContainerResponses: []*pluginapi.ContainerAllocateResponse{
		{Envs: map[string]string{"CARDS": strings.Join(r.ContainerRequests[0].DevicesIds, "")}},
	}}, nil
}

func (p *plugin) PreStartContainer(context.Context, *pluginapi.PreStartContainerRequest) (*pluginapi.PreStartContainerResponse, error) {
	p.prepared.Add(1)
	return &pluginapi.PreStartContainerResponse{}, nil
}

func open(t *testing.T, dir string) *devices.Plugins {
	p, err := devices.Open(filepath.Join(dir, "devices.json"), slog.New(slog.DiscardHandler))
	must.Succeed(t, err)
	must.Succeed(t, p.Listen(dir))
	t.Cleanup(p.Close)
	return p
}

// awaitOffer waits until the node advertises these numbers of devices.
func awaitOffer(t *testing.T, p *devices.Plugins, want container.Offer) {
	t.Helper()
	must.Succeed(t, wait.PollUntilContextTimeout(t.Context(), time.Millisecond, time.Minute, true, func(context.Context) (bool, error) {
		got, ok := p.Offers()[cards]
		return ok && got == want, nil
	}))
}

func (p *plugin) start(t *testing.T, plugins *devices.Plugins, dir string) (stop func()) {
	l, err := net.Listen("unix", filepath.Join(dir, "cards"))
	must.Succeed(t, err)
	s := grpc.NewServer()
	pluginapi.RegisterDevicePluginServer(s, p)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
	_, err = plugins.Register(t.Context(), &pluginapi.RegisterRequest{Version: pluginapi.Version, ResourceName: cards, Endpoint: "cards"})
	must.Succeed(t, err)
	awaitOffer(t, plugins, container.Offer{All: 4, Healthy: 3})
	return s.Stop
}

// An app container reuses its init container's device. Assignments survive a restart of the agent and the plugin, and
// end when the pod is released.
func TestDeviceAssignment(t *testing.T) {
	dir, cardPlugin := t.TempDir(), &plugin{}
	p := open(t, dir)
	// expectDevices requests n devices for a container. want is the end of "CARDS=IDS", or of the error.
	expectDevices := func(pod, name string, n int64, want string) {
		t.Helper()
		// example.com/counted is an extended resource without a plugin, which Equip must ignore.
		s, err := p.Equip(t.Context(), container.Spec{Sandbox: pod, Name: name, Init: name == "init", Wants: map[string]int64{cards: n, "example.com/counted": 1}})
		got := strings.Join(s.Env, " ")
		if err != nil {
			got = err.Error()
		}
		if !strings.HasSuffix(got, want) {
			t.Errorf("%s/%s: got %s, want %s", pod, name, got, want)
		}
	}
	stop := cardPlugin.start(t, p, dir)
	expectDevices("p", "init", 1, "=c")
	expectDevices("p", "one", 1, "=c")
	expectDevices("p", "two", 1, "=b")
	expectDevices("q", "one", 2, "2 requested, but only 1 are healthy and free")
	stop()
	awaitOffer(t, p, container.Offer{})
	p.Close()

	p = open(t, dir)
	expectDevices("p", "two", 1, "restart the plugin")
	cardPlugin.start(t, p, dir)
	expectDevices("q", "one", 1, "=a")
	expectDevices("p", "two", 1, "=b")
	must.Succeed(t, p.Release("p"))
	expectDevices("r", "one", 2, "=bc")
	// There is one call for each successful request above.
	if n := cardPlugin.prepared.Load(); n != 6 {
		t.Errorf("%d calls of PreStartContainer, want 6", n)
	}
}

func TestInvalidRegistrationsAreRejected(t *testing.T) {
	p := open(t, t.TempDir())
	for want, r := range map[string]*pluginapi.RegisterRequest{
		"use v1beta1":         {Version: "v0", ResourceName: cards, Endpoint: "e"},
		"must be DOMAIN/NAME": {Version: pluginapi.Version, ResourceName: "cpu", Endpoint: "e"},
		"must be a socket in": {Version: pluginapi.Version, ResourceName: cards, Endpoint: "../e"},
	} {
		if _, err := p.Register(t.Context(), r); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Register(%v): wrong error %v", r, err)
		}
	}
}
