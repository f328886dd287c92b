// Command csi-driver is a minimal CSI node plugin. It registers itself, and bind-mounts subdirectories of its
// container's /volumes. Its argument is the kubelet directory.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"path/filepath"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

const name = "folders.troupe.test"

func main() {
	socket := filepath.Join(os.Args[1], "plugins_registry", "folders.sock")
	_ = os.Remove(socket) // left by a previous run
	l, err := net.Listen("unix", socket)
	if err != nil {
		log.Fatal(err)
	}
	s := grpc.NewServer()
	registration.RegisterRegistrationServer(s, &driver{})
	csi.RegisterNodeServer(s, &driver{})
	log.Fatal(s.Serve(l))
}

type driver struct {
	registration.UnimplementedRegistrationServer
	csi.UnimplementedNodeServer
}

// GetInfo implements [registration.RegistrationServer].
func (driver) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: name, SupportedVersions: []string{"1.0.0"}}, nil
}

// NotifyRegistrationStatus implements [registration.RegistrationServer].
func (driver) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	fmt.Println("registered:", s.PluginRegistered, s.Error)
	return &registration.RegistrationStatusResponse{}, nil
}

// NodeGetInfo implements [csi.NodeServer].
func (driver) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: "one", AccessibleTopology: &csi.Topology{Segments: map[string]string{name + "/shelf": "top"}}}, nil
}

// NodeGetCapabilities implements [csi.NodeServer].
func (driver) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	return &csi.NodeGetCapabilitiesResponse{Capabilities: []*csi.NodeServiceCapability{statsCapability}}, nil
}

// NodePublishVolume implements [csi.NodeServer]. It writes the request's secrets and contexts to the file "told"
// in the volume.
func (driver) NodePublishVolume(_ context.Context, r *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	dir, told := filepath.Join("/volumes", r.VolumeId), fmt.Appendln(nil, r.Secrets, r.PublishContext, r.VolumeContext)
	err := errors.Join(os.MkdirAll(dir, 0o777), os.MkdirAll(r.TargetPath, 0o750), os.WriteFile(filepath.Join(dir, "told"), told, 0o644))
	if _, missing := os.Stat(filepath.Join(r.TargetPath, "told")); err == nil && missing != nil {
		err = unix.Mount(dir, r.TargetPath, "", unix.MS_BIND, "")
	}
	return &csi.NodePublishVolumeResponse{}, err
}

// NodeUnpublishVolume implements [csi.NodeServer].
func (driver) NodeUnpublishVolume(_ context.Context, r *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	fmt.Println("unpublished:", r.VolumeId)
	_ = unix.Unmount(r.TargetPath, 0) // if it stays mounted, Remove fails below
	if err := os.Remove(r.TargetPath); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	return &csi.NodeUnpublishVolumeResponse{}, nil
}
