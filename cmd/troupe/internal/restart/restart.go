// Package restart implements "troupe restart", which restarts a pod's containers in place.
package restart

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	watchtools "k8s.io/client-go/tools/watch"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/completion"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/sdk"
)

type options struct {
	genericiooptions.IOStreams
	agent     *connection.Agent
	container string
	wait      bool
	timeout   time.Duration
}

// NewCommand returns the restart command.
func NewCommand(agent *connection.Agent, f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	o := options{IOStreams: streams, agent: agent}
	cmd := &cobra.Command{
		Use:   "restart POD",
		Short: "Restart a pod's containers in place",
		Long: templates.LongDesc(`
			Restart a pod's containers with their hooks and grace period. The pod keeps its name, address,
			node and volumes. A container that waits in a back-off starts immediately, and one that has
			finished does not run again.

			You need permission to delete the pod. To replace all pods of a workload one by one, use
			"troupe rollout restart".`),
		Example: templates.Examples(`
			# Restart all containers of a pod
			troupe restart web-0

			# Restart only its proxy
			troupe restart web-0 -c proxy`),
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completion.ResourceNameCompletionFunc(f, "pod"),
		RunE:              func(cmd *cobra.Command, args []string) error { return o.run(cmd.Context(), args[0]) },
	}
	cmd.Flags().StringVarP(&o.container, "container", "c", "", "Container to restart, instead of all")
	cmd.Flags().BoolVar(&o.wait, "wait", true, "Wait until the containers have started again")
	cmd.Flags().DurationVar(&o.timeout, "timeout", 2*time.Minute, "How long to wait; 0 means no limit")
	cmdutil.CheckErr(cmd.RegisterFlagCompletionFunc("container", completion.ContainerCompletionFunc(f)))
	return cmd
}

func (o *options) run(ctx context.Context, argument string) error {
	if o.timeout < 0 {
		return errors.New("--timeout must not be negative")
	}
	name, err := podName(argument)
	if err != nil {
		return err
	}
	namespace, _, err := o.agent.ToRawKubeConfigLoader().Namespace()
	if err != nil {
		return err
	}
	client, err := o.agent.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	restart, err := client.RestartPod(ctx, namespace, name, sdk.RestartOptions{Container: o.container})
	if err != nil {
		return err
	}
	if !o.wait {
		fmt.Fprintf(o.Out, "pod/%s restart requested\n", name)
		return nil
	}
	fmt.Fprintf(o.ErrOut, "Waiting for %s to restart...\n", strings.Join(restart.Containers(), ", "))
	ctx, cancel := watchtools.ContextWithOptionalTimeout(ctx, o.timeout)
	defer cancel()
	switch _, err := restart.Wait(ctx); {
	case errors.Is(err, sdk.ErrForbidden): // a failure would invite a second restart
		fmt.Fprintf(o.ErrOut, "Warning: cannot wait for the restart: %v\n", err)
		fmt.Fprintf(o.Out, "pod/%s restart requested\n", name)
	case errors.Is(err, sdk.ErrConflict):
		return err
	case err != nil:
		return fmt.Errorf(`%w; the restart remains requested, and "troupe why -n %s pod/%s" shows what it waits for`, err, namespace, name)
	default:
		fmt.Fprintf(o.Out, "pod/%s restarted\n", name)
	}
	return nil
}

// podName accepts NAME and pod/NAME.
func podName(argument string) (string, error) {
	kind, name, hasKind := strings.Cut(argument, "/")
	if !hasKind {
		return argument, nil
	}
	if !slices.Contains([]string{"po", "pod", "pods"}, strings.ToLower(kind)) {
		return "", fmt.Errorf(`%s is not a pod: name one of its pods, or replace them all with "troupe rollout restart %s"`, argument, argument)
	}
	return name, nil
}
