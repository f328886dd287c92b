package agent

import (
	"context"
	"encoding/json"
	"fmt"

	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// nodeDisk returns the file system of a node's images and containers. It requests the node's summary from the REST
// API, as the user of ctx.
func (a *API) nodeDisk(ctx context.Context, node string) (container.Disk, error) {
	body, err := a.getAsUser(ctx, "/api/v1/nodes/"+node+"/proxy/stats/summary?only_fs=true")
	if err != nil {
		return container.Disk{}, err
	}
	var summary stats.Summary
	if err := json.Unmarshal([]byte(body), &summary); err != nil {
		return container.Disk{}, fmt.Errorf("decode the summary of node %s: %w", node, err)
	}
	fs := summary.Node.Fs
	if fs == nil || fs.CapacityBytes == nil || fs.AvailableBytes == nil {
		return container.Disk{}, fmt.Errorf("node %s reports no file system", node)
	}
	return container.Disk{Size: int64(*fs.CapacityBytes), Free: int64(*fs.AvailableBytes)}, nil
}
