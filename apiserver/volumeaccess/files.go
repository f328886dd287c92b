package volumeaccess

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/messages/volumedata"
)

// Files implements [volumedata.VolumeFilesServer]. It writes no API object, so it works while the journal is full.
type Files struct {
	volumedata.UnimplementedVolumeFilesServer
	Server *Server
}

// MeasureVolumeFiles implements [volumedata.VolumeFilesServer].
func (f Files) MeasureVolumeFiles(ctx context.Context, m *volumedata.VolumePath) (*volumedata.FileUsageList, error) {
	_, end, err := f.Server.authorize(ctx, m.Claim, "get")
	if err != nil {
		return nil, err
	}
	defer end()
	list, err := callDiskFiles(ctx, f.Server, m, volumedata.DiskFilesClient.MeasureDiskFiles)
	if err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "cannot measure the files of PVC %s/%s: %v", m.Claim.Namespace, m.Claim.Name, err)
	}
	return list, nil
}

// RemoveVolumeFiles implements [volumedata.VolumeFilesServer].
func (f Files) RemoveVolumeFiles(ctx context.Context, m *volumedata.VolumePath) (*volumedata.FilesRemoved, error) {
	_, end, err := f.Server.authorize(ctx, m.Claim, "get", "update")
	if err != nil {
		return nil, err
	}
	defer end()
	claim := m.Claim.Namespace + "/" + m.Claim.Name
	removed, err := callDiskFiles(ctx, f.Server, m, volumedata.DiskFilesClient.RemoveDiskFiles)
	if err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "cannot delete files from PVC %s: %v", claim, err)
	}
	f.Server.config.Log.Info("deleted files from a volume", "claim", claim, "user", userOf(ctx))
	return removed, nil
}

type diskFilesMethod[Response any] = func(volumedata.DiskFilesClient, context.Context, *volumedata.DiskPath, ...grpc.CallOption) (*Response, error)

// callDiskFiles calls method for the current disk of a PVC.
func callDiskFiles[Response any](ctx context.Context, s *Server, m *volumedata.VolumePath, method diskFilesMethod[Response]) (*Response, error) {
	v, err := s.lookUp(ctx, m.Claim)
	if err != nil {
		return nil, err
	}
	if v.status.Disk == "" {
		return nil, fmt.Errorf(`it has no data yet: "troupe why pvc %s" shows the reason`, m.Claim.Name)
	}
	node := v.status.Node
	conn, err := s.config.Connect(node)
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", node, err)
	}
	defer conn.Close()
	response, err := method(volumedata.NewDiskFilesClient(conn), ctx, &volumedata.DiskPath{Id: v.status.Disk, Path: m.Path})
	switch {
	case status.Code(err) == codes.Unimplemented:
		return nil, fmt.Errorf("node %s runs a version of Troupe without this command: upgrade it first", node)
	case err != nil:
		return nil, nodeError(node, err)
	}
	return response, nil
}
