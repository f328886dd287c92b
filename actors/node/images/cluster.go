package images

import (
	"context"
	"fmt"
	"runtime"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Cluster provides the images that an administrator has pushed or loaded.
// apiserver/clusterimages implements it.
type Cluster interface {
	// Resolve looks up an image reference in the catalog.
	Resolve(name string) imagecatalog.Source
	// Fetch downloads an image from other nodes and unpacks it.
	Fetch(ctx context.Context, e imagecatalog.Entry, p *container.Progress) (container.Image, error)
	// Protected returns the IDs of the images that garbage collection must keep.
	Protected(ctx context.Context) (map[string]bool, error)
}

// looked is the result of lookUp.
type looked struct {
	name   string
	source imagecatalog.Source
	image  container.Image
	err    error
}

// lookUp finds a name on the node and in the catalog.
func lookUp(ctx context.Context, r container.Runtime, cluster Cluster, name string) looked {
	m := looked{name: name}
	if cluster != nil && !isID(name) {
		m.source = cluster.Resolve(name)
	}
	m.image, m.err = r.Image(ctx, name)
	return m
}

func wrongArchitecture(name string, source imagecatalog.Source) error {
	return fmt.Errorf(`%s is a cluster image for %s only, and this node is %s: push a linux/%[3]s image under the same name, `+
		`or select nodes by the label kubernetes.io/arch`, name, source.OtherArchs, runtime.GOARCH)
}
