package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
)

var statsCapability = &csi.NodeServiceCapability{Type: &csi.NodeServiceCapability_Rpc{
	Rpc: &csi.NodeServiceCapability_RPC{Type: csi.NodeServiceCapability_RPC_GET_VOLUME_STATS},
}}

// NodeGetVolumeStats implements [csi.NodeServer]. It hangs if the volume contains the file "hang-stats".
func (driver) NodeGetVolumeStats(ctx context.Context, r *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	if _, err := os.Stat(filepath.Join(r.VolumePath, "hang-stats")); err == nil {
		fmt.Println("hanging:", r.VolumeId)
		<-ctx.Done()
		return nil, ctx.Err()
	}
	var s unix.Statfs_t
	if err := unix.Statfs(r.VolumePath, &s); err != nil {
		return nil, err
	}
	bytes := func(blocks uint64) int64 { return int64(blocks * uint64(s.Bsize)) }
	return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{
		{Unit: csi.VolumeUsage_BYTES, Total: bytes(s.Blocks), Used: bytes(s.Blocks - s.Bfree), Available: bytes(s.Bavail)},
		{Unit: csi.VolumeUsage_INODES, Total: int64(s.Files), Used: int64(s.Files - s.Ffree), Available: int64(s.Ffree)},
	}}, nil
}
