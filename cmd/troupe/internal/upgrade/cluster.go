package upgrade

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// queryTimeout lets the next query reach another server if this one hangs.
const queryTimeout = 10 * time.Second

// These mirror liveness.UpgradeAnnotation and features.Annotation, whose packages the CLI does not import.
const (
	upgradeAnnotation  = "troupe.sh/upgrade-timeout"
	featuresAnnotation = "troupe.sh/required-features"
)

// cluster is what an upgrade does to the nodes. stage uploads a release to a node. startTrial restarts
// the node's agent with it, on trial: the node rolls itself back unless the new agent becomes healthy.
type cluster interface {
	// nodes returns the names, roles and versions of the nodes.
	nodes(ctx context.Context) ([]node, error)
	saveSnapshot(ctx context.Context, to io.Writer) error
	installation(ctx context.Context, node string) (*messages.Installation, error)
	stage(ctx context.Context, node string, archive io.Reader, checksum string, signed *messages.SignedChecksums) error
	startTrial(ctx context.Context, node string, trial *messages.StartTrial) error
	// requireFeature makes the cluster require a feature of every agent, permanently.
	requireFeature(ctx context.Context, name string) error
}

// agents is the real cluster. Each call has a connection of its own, because the servers restart.
type agents struct{ *connection.Agent }

func (a agents) call(f func(*sdk.Client) error) error {
	c, err := a.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	return f(c)
}

func (a agents) nodes(ctx context.Context) (all []node, err error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	err = a.call(func(c *sdk.Client) error {
		members, err := c.Members(ctx)
		single := errors.Is(err, errors.ErrUnsupported) // or a worker node
		if err != nil && !single {
			return err
		}
		list, err := sdk.For[*corev1.Node](c).List(ctx, metav1.ListOptions{})
		if single && apierrors.IsForbidden(err) {
			return errors.New("this is a worker node: run the command on a server, or with an administrator's kubeconfig")
		}
		if err != nil {
			return err
		}
		for _, o := range list.Items {
			n := node{name: o.Name, role: worker, version: o.Status.NodeInfo.KubeletVersion}
			n.unreachable = nodecondition.IsUnreachable(o)
			n.restarting = o.Annotations[upgradeAnnotation] != "" && !n.unreachable
			n.kubernetes = o.Annotations[kubeversion.Annotation]
			n.supportsLatest = slices.Contains(o.Status.DeclaredFeatures, kubeversion.Latest.Feature())
			if single || n.name == members.GetLeader() {
				n.role = leader
			} else if o.Annotations[api.JournalAnnotation] != "" { // only servers store the journal, the Raft datastore
				n.role = follower
			}
			if strings.Contains(n.version, "+troupe") || o.Annotations[api.AddressAnnotation] != "" { // other Nodes have no agent
				all = append(all, n)
			}
		}
		return nil
	})
	return all, err
}

func (a agents) saveSnapshot(ctx context.Context, to io.Writer) error {
	return a.call(func(c *sdk.Client) error { return c.SaveSnapshot(ctx, to) })
}

func (a agents) installation(ctx context.Context, node string) (i *messages.Installation, err error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	err = a.call(func(c *sdk.Client) (err error) {
		i, err = c.On(node).Installation(ctx)
		return err
	})
	return i, err
}

func (a agents) stage(ctx context.Context, node string, archive io.Reader, checksum string, signed *messages.SignedChecksums) error {
	return a.call(func(c *sdk.Client) error {
		_, err := c.On(node).StageSignedRelease(ctx, archive, checksum, signed)
		return err
	})
}

func (a agents) startTrial(ctx context.Context, node string, trial *messages.StartTrial) error {
	return a.call(func(c *sdk.Client) error {
		_, err := c.On(node).StartTrial(ctx, trial)
		return err
	})
}

func (a agents) requireFeature(ctx context.Context, name string) error {
	return a.call(func(c *sdk.Client) error {
		_, err := sdk.For[*corev1.Namespace](c).Modify(ctx, metav1.NamespaceSystem, func(ns *corev1.Namespace) error {
			metav1.SetMetaDataAnnotation(&ns.ObjectMeta, featuresAnnotation, name) // the API server keeps the other features
			return nil
		})
		return err
	})
}
