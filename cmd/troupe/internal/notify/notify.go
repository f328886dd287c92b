// Package notify implements "troupe notify", which manages the destinations of notifications.
package notify

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

const (
	testTimeout = time.Minute
	testPoll    = 250 * time.Millisecond
)

// NewCommand returns "troupe notify".
func NewCommand(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "notify",
		Short: "Send the cluster's problems to a webhook, Slack, Discord or ntfy",
		Long: templates.LongDesc(`
			Each destination gets one message when "troupe why" has shown a warning or an error for a
			minute, and one when the problem is over. Only cluster administrators can change destinations.`),
	}
	subcommand := func(use, short, result string, run func(client, context.Context, *corev1.Secret) error) *cobra.Command {
		return &cobra.Command{Use: use, Short: short, Args: cobra.ExactArgs(1), RunE: func(cmd *cobra.Command, args []string) error {
			c, err := newClient(a)
			if err != nil {
				return err
			}
			secret, err := c.destination(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if err := run(c, cmd.Context(), secret); err != nil {
				return fmt.Errorf("destination %s: %w", args[0], err)
			}
			_, err = fmt.Fprintf(streams.Out, "destination %s %s\n", args[0], result)
			return err
		}}
	}
	cmd.AddCommand(
		newAdd(a, streams),
		newList(a, streams),
		subcommand("test NAME", "Send a test message from the cluster's leader", "accepted the test", func(c client, ctx context.Context, secret *corev1.Secret) error {
			defer output.Await(streams.ErrOut, "the leader to deliver the test message")()
			return c.test(ctx, secret)
		}),
		subcommand("rm NAME", "Remove a destination", "removed", client.remove),
	)
	return cmd
}

// client manages destinations. Each is a Secret in kube-system. The leader sends the messages, and
// records each destination's delivery state in a Notifier object.
type client struct {
	secrets corev1client.SecretInterface
	rest    rest.Interface
}

func newClient(a *connection.Agent) (client, error) {
	if err := a.Check(); err != nil { // a request's error would start with a placeholder URL
		return client{}, err
	}
	config, err := a.ToRESTConfig()
	if err != nil {
		return client{}, err
	}
	c, err := kubernetes.NewForConfig(config)
	if err != nil {
		return client{}, err
	}
	return client{c.CoreV1().Secrets(metav1.NamespaceSystem), c.RESTClient()}, nil
}

func (c client) destination(ctx context.Context, name string) (*corev1.Secret, error) {
	if err := notify.CheckName(name); err != nil {
		return nil, err
	}
	secret, err := c.secrets.Get(ctx, notify.SecretPrefix+name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || err == nil && secret.Type != notify.SecretType {
		return nil, fmt.Errorf(`destination %s does not exist: "troupe notify ls" lists the destinations`, name)
	}
	return secret, err
}

// deliveryStates returns the destinations' states by the UIDs of their Secrets.
func (c client) deliveryStates(ctx context.Context) (map[string]troupev1.NotifierSpec, error) {
	result := c.rest.Get().AbsPath("/apis", troupev1.GroupVersion.String(), "notifiers").SetHeader("Accept", "application/json").Do(ctx)
	data, err := result.Raw()
	switch {
	case apierrors.IsNotFound(err):
		return nil, errors.New("this agent does not support notifications: upgrade Troupe on all nodes")
	case apierrors.IsForbidden(err):
		return nil, errors.New("access to notification destinations is forbidden: it requires the ClusterRole cluster-admin and a connection to a server node")
	case err != nil:
		return nil, result.Error() // unlike err, it has the server's message
	}
	var list troupev1.List[troupev1.NotifierSpec]
	if err := json.Unmarshal(data, &list); err != nil {
		return nil, fmt.Errorf("decode the list of Notifiers: %w", err)
	}
	states := map[string]troupev1.NotifierSpec{}
	for _, n := range list.Items {
		states[n.Spec.Destination] = n.Spec
	}
	return states, nil
}

func (c client) remove(ctx context.Context, secret *corev1.Secret) error {
	return c.secrets.Delete(ctx, secret.Name, *metav1.NewPreconditionDeleteOptions(string(secret.UID)))
}

// test writes a random ID into the destination's Secret, which makes the leader send a test message. It
// waits until the delivery state has the result for that ID.
func (c client) test(ctx context.Context, secret *corev1.Secret) error {
	id := rand.Text()
	secret.StringData = map[string]string{notify.KeyTest: id}
	if _, err := c.secrets.Update(ctx, secret, metav1.UpdateOptions{}); err != nil {
		return err
	}
	var state troupev1.NotifierSpec
	err := wait.PollUntilContextTimeout(ctx, testPoll, testTimeout, false, func(context.Context) (bool, error) {
		states, err := c.deliveryStates(ctx)
		state = states[string(secret.UID)]
		return state.Test == id, err
	})
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf(`the leader reported no result within %s: run "troupe why --cluster" and read the leader's log, then test again`, testTimeout)
	case err == nil && state.TestError != "":
		return fmt.Errorf("the test failed: %s; check the URL, the format, and that the server nodes can reach the receiver", state.TestError)
	}
	return err
}
