package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/moby/sys/mountinfo"
	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// unmountDelay makes the driver slow enough that a shutdown which does not wait for it is noticed.
const unmountDelay = time.Second

func startDriver(n node) error {
	socket := filepath.Join(n.kubeletDir, "plugins_registry", "served.sock")
	_ = os.Remove(socket) // left by a previous run
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	server := grpc.NewServer()
	registration.RegisterRegistrationServer(server, driver{node: n})
	csi.RegisterNodeServer(server, driver{node: n})
	go func() { log.Fatal(server.Serve(listener)) }()
	return nil
}

type driver struct {
	registration.UnimplementedRegistrationServer
	csi.UnimplementedNodeServer
	node
}

// GetInfo implements [registration.RegistrationServer].
func (driver) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: "served.troupe.test", SupportedVersions: []string{"1.0.0"}}, nil
}

// NotifyRegistrationStatus implements [registration.RegistrationServer].
func (driver) NotifyRegistrationStatus(context.Context, *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	return &registration.RegistrationStatusResponse{}, nil
}

// NodeGetInfo implements [csi.NodeServer].
func (d driver) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: d.name}, nil
}

// NodeGetCapabilities implements [csi.NodeServer].
func (driver) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	stages := &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME}}
	return &csi.NodeGetCapabilitiesResponse{Capabilities: []*csi.NodeServiceCapability{{Type: stages}}}, nil
}

// NodeStageVolume implements [csi.NodeServer].
func (d driver) NodeStageVolume(_ context.Context, r *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	return &csi.NodeStageVolumeResponse{}, mount(r.StagingTargetPath, "-t", "ext4", "-o", "loop", filepath.Join(d.exportDir(), "disk"))
}

// NodePublishVolume implements [csi.NodeServer].
func (driver) NodePublishVolume(_ context.Context, r *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	return &csi.NodePublishVolumeResponse{}, mount(r.TargetPath, "-o", "bind", r.StagingTargetPath)
}

// NodeUnpublishVolume implements [csi.NodeServer].
func (d driver) NodeUnpublishVolume(ctx context.Context, r *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	return &csi.NodeUnpublishVolumeResponse{}, d.unmount(ctx, "unpublish", r.TargetPath)
}

// NodeUnstageVolume implements [csi.NodeServer].
func (d driver) NodeUnstageVolume(ctx context.Context, r *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	return &csi.NodeUnstageVolumeResponse{}, d.unmount(ctx, "unstage", r.StagingTargetPath)
}

func mount(target string, args ...string) error {
	if err := os.MkdirAll(target, 0o750); err != nil {
		return err
	}
	if mounted, err := mountinfo.Mounted(target); mounted || err != nil {
		return err
	}
	if out, err := exec.Command("mount", append(args, target)...).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// unmount hangs if the file /shared/hang-CALL exists.
func (d driver) unmount(ctx context.Context, call, target string) error {
	if _, err := os.Stat(filepath.Join(sharedDir, "hang-"+call)); err == nil {
		<-ctx.Done()
		return ctx.Err()
	}
	time.Sleep(unmountDelay)
	if mounted, _ := mountinfo.Mounted(target); !mounted { // or missing
		return nil
	}
	if err := syscall.Unmount(target, 0); err != nil {
		return err
	}
	d.record(call)
	return nil
}
