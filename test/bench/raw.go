package main

import (
	"context"
	"fmt"
	"os"
	"syscall"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/cio"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/pkg/oci"
	"golang.org/x/sync/errgroup"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// raw calls containerd directly, as the baseline without an orchestrator.
type raw struct {
	b      *bench
	ctx    context.Context
	client *containerd.Client
	image  containerd.Image
	n      int
}

const rawNamespace = "raw"

func newRaw(b *bench, c *lab.Containerd) *raw {
	client, err := containerd.New(c.Address)
	must.Succeed(b, err)
	r := &raw{b: b, ctx: namespaces.WithNamespace(context.Background(), rawNamespace), client: client}
	f, err := os.Open(lab.Image(b, "troupe-test"))
	must.Succeed(b, err)
	defer f.Close()
	images, err := client.Import(r.ctx, f)
	must.Succeed(b, err)
	r.image = containerd.NewImage(client, images[0])
	must.Succeed(b, r.image.Unpack(r.ctx, ""))
	return r
}

// container is a running container.
type container struct {
	containerd.Container
	containerd.Task
}

// start creates and starts a container.
func (r *raw) start(name string, more ...oci.SpecOpts) (container, error) {
	c, err := r.client.NewContainer(r.ctx, name,
		containerd.WithNewSnapshot(name, r.image),
		containerd.WithNewSpec(oci.WithImageConfig(r.image), oci.WithProcessArgs("troupe-test", "signals"), oci.Compose(more...)))
	if err != nil {
		return container{}, err
	}
	t, err := r.run(c)
	return container{c, t}, err
}

func (r *raw) run(c containerd.Container) (containerd.Task, error) {
	t, err := c.NewTask(r.ctx, cio.NullIO)
	if err != nil {
		return nil, err
	}
	return t, t.Start(r.ctx)
}

func (r *raw) name() string {
	r.n++
	return fmt.Sprintf("raw%d", r.n)
}

func (r *raw) remove(c container) error {
	if _, err := c.Task.Delete(r.ctx, containerd.WithProcessKill); err != nil {
		return err
	}
	return c.Container.Delete(r.ctx, containerd.WithSnapshotCleanup)
}

// timeStarts starts n containers sequentially, and returns the time for each.
func (r *raw) timeStarts(n int, more ...oci.SpecOpts) []time.Duration {
	var took []time.Duration
	for range n {
		pause()
		from := time.Now()
		c, err := r.start(r.name(), more...)
		must.Succeed(r.b, err)
		took = append(took, time.Since(from))
		must.Succeed(r.b, r.remove(c))
	}
	return took
}

// timeBatch returns the total time to start n containers, atOnce at a time.
func (r *raw) timeBatch(n, atOnce int) time.Duration {
	all := make([]container, n)
	var g errgroup.Group
	g.SetLimit(atOnce)
	from := time.Now()
	for i := range all {
		name := r.name()
		g.Go(func() (err error) {
			all[i], err = r.start(name)
			return err
		})
	}
	must.Succeed(r.b, g.Wait())
	took := time.Since(from)
	for _, c := range all {
		g.Go(func() error { return r.remove(c) })
	}
	must.Succeed(r.b, g.Wait())
	return took
}

// timeRestarts kills a container n times, and returns the time for each restart.
func (r *raw) timeRestarts(n int) []time.Duration {
	c, err := r.start(r.name())
	must.Succeed(r.b, err)
	var took []time.Duration
	for range n {
		exit, err := c.Task.Wait(r.ctx)
		must.Succeed(r.b, err)
		pause()
		from := time.Now()
		must.Succeed(r.b, syscall.Kill(int(c.Task.Pid()), syscall.SIGKILL))
		<-exit
		_, err = c.Task.Delete(r.ctx)
		must.Succeed(r.b, err)
		c.Task, err = r.run(c.Container)
		must.Succeed(r.b, err)
		took = append(took, time.Since(from))
	}
	must.Succeed(r.b, r.remove(c))
	return took
}

// close removes the images and the namespace from containerd.
func (r *raw) close() {
	images, err := r.client.ListImages(r.ctx)
	must.Succeed(r.b, err)
	for _, i := range images {
		must.Succeed(r.b, r.client.ImageService().Delete(r.ctx, i.Name()))
	}
	lab.Eventually(r.b, 30*time.Second, "containerd lets go of the namespace", func() error {
		return r.client.NamespaceService().Delete(r.ctx, rawNamespace)
	})
	r.client.Close()
}
