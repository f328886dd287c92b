package builtin

import (
	"net/http"

	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/clusterimages"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/node/imagecopies"
	"github.com/troupe-sh/troupe/actors/node/images"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/messages"
)

// ClusterImages declares the distribution of pushed and loaded images.
func ClusterImages(store actors.ClusterImages) agent.Feature {
	return agent.Feature{
		Control: func(d actors.ControlDeps) []supervise.Node {
			return []supervise.Node{supervise.Leaf("clusterimages", "migrates the image catalog to ClusterImage objects, and copies them to its annotation",
				reconcile.New(d.Reconciler(), clusterimages.New(d.Journal.Hub()), clusterimages.Resources...))}
		},
		Node: func(d *actors.MachineDeps) []supervise.Node {
			d.Hooks.Images = store
			return []supervise.Node{supervise.Leaf("imagecopies", "maintains this node's copies of pushed and loaded images", imagecopies.New(imagecopies.Config{
				Kernel: d.Kernel, Log: d.Log, Feed: d.Feed, Runtime: d.Runtime, Port: store,
				Images: d.PID(actors.ImagesPath), LowPercent: images.Config{GC: d.ImageGC}.LowPercent,
			}))}
		},
	}
}

func (h Host) clusterImages() agent.Feature {
	f := ClusterImages(h.Images)
	f.RegisterGRPC = func(r grpc.ServiceRegistrar) { messages.RegisterImagesServer(r, h.Images) }
	f.ServePeers = func(next http.Handler) http.Handler { return h.Images.Serve(next, h.Peers.Sender, h.OpenLayer) }
	return f
}
