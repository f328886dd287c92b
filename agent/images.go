package agent

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/apiserver/clusterimages"
	"github.com/troupe-sh/troupe/apiserver/imageresolver"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// pullResend is the interval for repeating a pull request, which a restarted actor has lost.
const pullResend = 10 * time.Second

// importNotifier notifies the node tree of imported images.
type importNotifier struct {
	container.Runtime
	agent *Agent
}

// Import implements [container.Runtime].
func (r importNotifier) Import(ctx context.Context, archive io.Reader) ([]container.Image, error) {
	images, err := r.Runtime.Import(ctx, archive)
	r.agent.imagesLoaded()
	return images, err
}

func (a *Agent) imagesLoaded() {
	a.System.Root.Send(a.System.NewLocalPID(actors.ImagesPath), pod.ImagesLoaded{})
}

// ClusterImages completes c with the agent's node and replica, and returns the service.
func (a *Agent) ClusterImages(c clusterimages.Config) *clusterimages.Service {
	c.Node = a.Node
	c.Server = a.Journal != nil
	c.Hub = a.Replica
	c.Commit = a.Asker().Commit
	c.Verify = a.Verify
	c.Loaded = a.imagesLoaded
	c.Log = a.Log
	c.Permissions = func(ctx context.Context) clusterimages.Permissions { return a.api.viewer(ctx) }
	c.Deleted = func() { a.System.Root.Send(a.System.NewLocalPID(actors.ImageCopiesPath), pod.ImagesCollected{}) }
	return clusterimages.New(c)
}

// ImageResolver completes c with the agent's node, replica and images actor, and returns the service.
func (a *Agent) ImageResolver(c imageresolver.Config) *imageresolver.Service {
	c.Node = a.Node
	c.Hub = a.Replica
	c.Verify = a.Verify
	c.Provide = func(ctx context.Context, m pod.ProvideImage) (container.Image, error) {
		return pullImage(ctx, a.System.Root, a.System.NewLocalPID(actors.ImagesPath), m, func(container.Step) {})
	}
	return imageresolver.New(c)
}

// pull has the node tree pull an image. Concurrent requests share one pull.
func (a *Agent) pull(ctx context.Context, name string, auth container.Auth, step func(container.Step)) (container.Image, error) {
	return pullImage(ctx, a.System.Root, a.System.NewLocalPID(actors.ImagesPath), pod.PullImage{Name: name, Auth: auth}, step)
}

// pullImage calls the images actor from outside the actors, and reports progress to step. The pull
// continues after ctx ends if other callers wait for it.
func pullImage[M pod.PullImage | pod.ProvideImage](ctx context.Context, root *actor.RootContext, images *actor.PID, m M, step func(container.Step)) (container.Image, error) {
	steps := make(chan container.Step, 1)
	found := make(chan pod.ImageFound, 1)
	receiver := root.Spawn(actor.PropsFromFunc(func(c actor.Context) {
		switch m := c.Message().(type) {
		case pod.ImageStep:
			select {
			case steps <- m.Step:
			default: // a later step supersedes it
			}
		case pod.ImageFound:
			select {
			case found <- m:
			default: // the caller already has a result
			}
		case *actor.DeadLetterResponse:
			select {
			case found <- pod.ImageFound{Err: errors.New("the node's actors are not running; try again")}:
			default:
			}
		}
	}))
	defer root.Stop(receiver)
	tick := time.NewTicker(pullResend)
	defer tick.Stop()
	for {
		root.RequestWithCustomSender(images, m, receiver)
		for waiting := true; waiting; {
			select {
			case s := <-steps:
				step(s)
			case f := <-found:
				return f.Image, f.Err
			case <-tick.C:
				waiting = false
			case <-ctx.Done():
				return container.Image{}, ctx.Err()
			}
		}
	}
}
