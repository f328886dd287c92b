package builtin

import (
	"context"
	"fmt"
	"net/http"

	"google.golang.org/grpc"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/clusterimages"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/actors/node/imagecopies"
	"github.com/troupe-sh/troupe/actors/node/images"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// ClusterImages declares the distribution of pushed and loaded images.
// The image catalog lists these images. It is migrated from an annotation of the kube-system namespace to
// ClusterImage objects.
func ClusterImages(store actors.ClusterImages) agent.Feature {
	return agent.Feature{
		Gates:     []features.Feature{features.ClusterImages, features.ClusterImageObjects},
		Admission: func(*journal.Hub) apiserver.Admission { return apiserver.Admission{Mutate: keepImageCatalog} },
		Feed:      feed.Selector{Shared: []string{troupev1.ClusterImages}},
		Control: func(d actors.ControlDeps) []supervise.Node {
			return []supervise.Node{supervise.Leaf("clusterimages", "migrates the image catalog to ClusterImage objects, and copies them to its annotation",
				reconcile.New(d.Reconciler(), clusterimages.New(d.Journal.Hub()), clusterimages.Resources...))}
		},
		Node: func(d *actors.NodeDeps) []supervise.Node {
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
	f.Observer = h.observeImageMigration
	f.RegisterGRPC = func(r grpc.ServiceRegistrar) { messages.RegisterImagesServer(r, h.Images) }
	f.ServePeers = func(next http.Handler) http.Handler {
		return h.Images.Serve(h.ImageResolver.Serve(next, h.Peers.Sender), h.Peers.Sender, h.OpenLayer)
	}
	return f
}

// observeImageMigration reports, on the leader, what blocks the migration of the image catalog.
func (h Host) observeImageMigration(context.Context) ([]*messages.Observation, error) {
	if h.Agent.Leads() {
		if r := clusterimages.Blocked(h.Agent.Replica().Snapshot()); r != nil {
			return []*messages.Observation{why.Observation(problem.Cluster, "", why.Of("the image catalog", r))}, nil
		}
	}
	return nil, nil
}

// keepImageCatalog reverts a client's change of the catalog annotation. Only the removal of an invalid
// catalog is allowed.
func keepImageCatalog(ctx context.Context, req kadmission.Attributes) {
	stored, updated, ok := apiserver.UpdatesSystemNamespace(req)
	if !ok {
		return
	}
	current, requested := stored.Annotations[imagecatalog.Annotation], updated.Annotations[imagecatalog.Annotation]
	if requested == current {
		return
	}
	if requested != "" {
		warning.AddWarning(ctx, "", fmt.Sprintf(`the annotation %s was left unchanged: use "troupe image" to change it`, imagecatalog.Annotation))
	} else if _, err := imagecatalog.Parse(current); err != nil {
		return // the client removes an invalid catalog
	}
	if current == "" {
		delete(updated.Annotations, imagecatalog.Annotation)
	} else {
		metav1.SetMetaDataAnnotation(&updated.ObjectMeta, imagecatalog.Annotation, current)
	}
}
