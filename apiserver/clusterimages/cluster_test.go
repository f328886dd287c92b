package clusterimages

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
)

// This file has the fake cluster of the package's tests. The catalog lists the images that were pushed to the cluster,
// and a copy is such an image in one node's store.

// testMark identifies the test's catalog in the copies that it has listed.
const testMark = "id/1"

// entry returns a catalog entry. Entries with the same version are the same image.
func entry(name, version string) imagecatalog.Entry {
	return imagecatalog.Entry{Name: "docker.io/library/" + name, Arch: "amd64", ID: digest.FromString("id" + version), Manifest: digest.FromString(version)}
}

// cluster is the committed state, and the nodes.
type cluster struct {
	t          *testing.T
	catalog    imagecatalog.Catalog
	used       []string // the images of pods
	noQuorum   bool
	nodes      []*node
	nodeStatus corev1.NodeStatus
	written    []api.Key
}

// node is a Service with its Store. Its replica changes only in refresh. The replica, hub, is its local view of the
// cluster state.
type node struct {
	Store
	service    *Service
	hub        *journal.Hub
	copies     []imagecatalog.Copy
	copiesRead int
	down       bool
	log        strings.Builder
	archive    []imagecatalog.Entry // what Load imports
	unpack     func()
}

// newCluster starts a node for each name. Names that start with "s" are servers.
func newCluster(t *testing.T, listed []imagecatalog.Entry, names ...string) *cluster {
	c := &cluster{t: t, catalog: imagecatalog.Catalog{ID: "id"}.With(listed...)}
	for _, name := range names {
		n, server := &node{unpack: func() {}}, name[0] == 's'
		others := func(servers bool) func() layers.Nodes {
			return func() layers.Nodes {
				all := layers.Nodes{}
				for _, other := range c.nodes {
					if other != n && other.service.config.Server == servers {
						all[other.service.config.Node] = other
					}
				}
				return all
			}
		}
		n.service = New(Config{
			Node: name, Server: server, Store: n, Servers: others(true), Workers: others(false), Loaded: func() {},
			Log: slog.New(slog.NewTextHandler(&n.log, nil)), Hub: func() *journal.Hub { return n.hub },
			Verify: func(context.Context) error {
				if server && c.noQuorum {
					return errors.New("no leader")
				}
				if server {
					c.refresh(n)
				}
				return nil
			},
			Commit: func(_ context.Context, m *command.Commit) (done *command.Committed, err error) {
				for _, change := range m.Changes {
					c.written = append(c.written, change.Key)
					switch o := change.Object.(type) {
					case *corev1.Namespace:
						c.catalog, err = imagecatalog.Parse(o.Annotations[imagecatalog.Annotation])
					case *troupev1.ClusterImage:
						c.catalog = c.catalog.With(imagecatalog.Entry(o.Spec))
					default:
						c.catalog = c.catalog.Without(func(e imagecatalog.Entry) bool { return e.Object().Name == change.Key.Name })
					}
				}
				return &command.Committed{Results: []command.Result{{}}}, err
			},
		})
		c.nodes = append(c.nodes, n)
	}
	c.refresh(c.nodes...)
	return c
}

// refresh brings the replicas of nodes up to date with c.
func (c *cluster) refresh(nodes ...*node) {
	annotated, inObjects := c.catalog, []imagecatalog.Entry(nil)
	if annotated.InObjects() {
		annotated.Images, inObjects = nil, annotated.Images
	}
	catalog, err := annotated.Encode()
	must.Succeed(c.t, err)
	kind := func(name string) metav1.TypeMeta { return metav1.TypeMeta{APIVersion: "v1", Kind: name} }
	pod := &corev1.Pod{TypeMeta: kind("Pod"), ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "pod"}}
	for _, image := range c.used {
		pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Image: image})
	}
	objects := []api.Object{pod, &corev1.Namespace{
		TypeMeta: kind("Namespace"), ObjectMeta: metav1.ObjectMeta{Name: imagecatalog.Holder.Name, Annotations: map[string]string{imagecatalog.Annotation: catalog}},
	}}
	for _, n := range c.nodes {
		objects = append(objects, &corev1.Node{TypeMeta: kind("Node"), ObjectMeta: metav1.ObjectMeta{Name: n.service.config.Node}, Status: c.nodeStatus})
	}
	for _, e := range inObjects {
		objects = append(objects, e.Object())
	}
	var placed []journal.Placed
	for i, o := range objects {
		value, err := api.Encode(o)
		must.Succeed(c.t, err)
		placed = append(placed, journal.Placed{Seq: uint64(i + 1), Change: journal.Change{Key: api.KeyOf(o), Value: value}})
	}
	state, err := journal.NewState(api.Decode).Replace(journal.Epoch{Incarnation: 1, Term: 1}, uint64(len(placed)), placed)
	must.Succeed(c.t, err)
	for _, n := range nodes {
		n.hub = journal.NewHub(state)
	}
}

// lists reports whether the catalog has e's image under e's name.
func (c *cluster) lists(e imagecatalog.Entry) bool {
	listed, _ := c.catalog.Get(e.Name, e.Arch)
	return listed.ID == e.ID
}

func (n *node) RoundTrip(r *http.Request) (*http.Response, error) {
	if n.down {
		return nil, errors.New("unreachable")
	}
	w := httptest.NewRecorder()
	n.service.Serve(http.NotFoundHandler(), func(*http.Request) string { return "peer" }, nil).ServeHTTP(w, r)
	return w.Result(), nil
}

func (n *node) Copies(_ context.Context, only ...imagecatalog.Entry) ([]imagecatalog.Copy, error) {
	wanted := copyOfAny(only)
	copies := slices.DeleteFunc(slices.Clone(n.copies), func(c imagecatalog.Copy) bool { return len(only) > 0 && !wanted(c) })
	n.copiesRead += len(copies)
	return copies, nil
}

func (n *node) RemoveCopy(_ context.Context, c imagecatalog.Copy) error {
	n.copies = slices.DeleteFunc(n.copies, func(other imagecatalog.Copy) bool { return other.Name == c.Name })
	return nil
}

func (n *node) MarkCopy(ctx context.Context, c imagecatalog.Copy) error {
	err := n.RemoveCopy(ctx, c)
	n.copies = append(n.copies, c)
	return err
}

func (n *node) Load(_ context.Context, _ io.Reader, beforeNaming func(string)) ([]container.Image, []imagecatalog.Entry, error) {
	for _, e := range n.archive {
		beforeNaming(e.Name)
	}
	n.unpack()
	return nil, slices.Clone(n.archive), nil
}
