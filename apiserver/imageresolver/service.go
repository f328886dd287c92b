// Package imageresolver decides which image a pod's tag names in the cluster, and has a node provide that image. It
// implements the subresource of package podimage.
//
// A cluster image takes precedence. Otherwise each node has its own idea of a tag, and the latest pull counts. The
// other nodes' tags only decide whether the chosen node pulls. The result always comes from that node's images actor,
// which checks the credentials as it does for a pod.
package imageresolver

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/podimage"
	"github.com/troupe-sh/troupe/cluster/imageindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Config holds the dependencies of a [Service].
type Config struct {
	Node string
	Hub  func() *journal.Hub // returns the node's local replica
	// Verify returns once Hub shows everything that was committed before the call.
	Verify func(context.Context) error
	// Servers and Workers return the other nodes of that role.
	Servers, Workers func() layers.Nodes
	// Image looks up an image in this node's runtime.
	Image func(ctx context.Context, name string) (container.Image, error)
	// Provide calls this node's images actor.
	Provide func(context.Context, pod.ProvideImage) (container.Image, error)
	// Shortage measures this node's disks.
	Shortage func() Shortage
}

// Service is one node's part in resolving images.
type Service struct{ config Config }

// New returns a Service.
func New(c Config) *Service { return &Service{config: c} }

// Query is a request whose pod has passed admission.
type Query struct {
	podimage.Request
	Admitted *corev1.Pod
	Name     string           // of the container's image
	Secrets  []*corev1.Secret // the pod's imagePullSecrets
}

const (
	lookupTimeout = 10 * time.Second
	pullTimeout   = 6 * time.Hour // a stalled pull fails much sooner
)

// Resolve responds to a query. It works only on a server.
func (s *Service) Resolve(ctx context.Context, q Query) (podimage.Response, error) {
	if q.CheckSpace {
		return podimage.Response{NoSpace: s.findFullDisk(ctx, q)}, nil
	}
	fullName, err := container.ImageName(q.Name)
	if err != nil {
		return podimage.Response{}, apierrors.NewBadRequest(err.Error())
	}
	r := resolution{Query: q, now: time.Now()}
	if r.entries, err = s.clusterImages(ctx, fullName); err != nil {
		return podimage.Response{}, err
	}
	r.nodes = journal.ListOrSkip[*corev1.Node](s.config.Hub(), "")
	peers := s.config.Servers()
	maps.Copy(peers, s.config.Workers())
	if len(r.entries) == 0 {
		r.tags = s.readTags(ctx, peers, r.nodes, q.Name)
	}
	replaced := journal.GetOrSkip[*corev1.Pod](s.config.Hub(), q.Admitted.Namespace, q.Replaces)
	if r.node = r.chooseNode(replaced); r.node == nil {
		return podimage.Response{NoNode: "no ready node accepts the pod"}, nil
	}
	r.provide = func(ctx context.Context, name string, policy corev1.PullPolicy) (podimage.Image, error) {
		ctx, cancel := context.WithTimeout(ctx, pullTimeout)
		defer cancel()
		image := pod.ProvideImage{Name: name, Policy: policy, Namespace: q.Admitted.Namespace, Secrets: q.Secrets}
		return s.call(ctx, peers, r.node.Name, nodeRequest{Image: image})
	}
	image, err := r.resolve(ctx)
	_, pullFailed := errors.AsType[pullError](err)
	switch {
	case err == nil:
		return podimage.Response{Image: &image}, nil
	case pullFailed:
		return podimage.Response{PullError: err.Error()}, nil
	case errors.Is(err, errors.ErrUnsupported):
		return podimage.Response{NoNode: fmt.Sprintf("node %s needs an upgrade", r.node.Name)}, nil
	}
	return podimage.Response{}, apierrors.NewServiceUnavailable(err.Error())
}

// clusterImages returns the catalog's entries for a name, including one that was just pushed to another server.
func (s *Service) clusterImages(ctx context.Context, fullName string) ([]imagecatalog.Entry, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if err := s.config.Verify(ctx); err != nil {
		return nil, err
	}
	catalog, _ := new(imageindex.Index).Read(s.config.Hub().Snapshot()) // nodes also read an invalid catalog as empty
	return catalog.Without(func(e imagecatalog.Entry) bool { return !e.Matches(fullName) }).Images, nil
}
