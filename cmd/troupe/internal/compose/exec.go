package compose

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	kubeexec "k8s.io/kubectl/pkg/cmd/exec"
	"k8s.io/kubectl/pkg/util/templates"
)

// execution holds the flags of "troupe compose exec".
type execution struct {
	*options
	processFlags
	index int
}

func newExec(o *options) *cobra.Command {
	e := &execution{options: o}
	cmd := &cobra.Command{
		Use:   "exec SERVICE COMMAND [ARGUMENT...]",
		Short: "Run a command in a service's running container",
		Long: templates.LongDesc(`
			Run a command in a service's running container, and return its exit code. Put all flags before
			the service.

			The image needs "env" for --env, and "sh" for --workdir and --user. Only a container that runs
			as root can change its user.`),
		Example: templates.Examples(`
			# Save a dump of a database
			troupe compose exec -T -u postgres db pg_dumpall >dump.sql`),
		RunE: func(cmd *cobra.Command, args []string) error {
			service, command := splitCommand(args)
			if len(command) == 0 {
				return errors.New(`specify a service and a command, as in "troupe compose exec web sh"`)
			}
			return passExitCode(e.run(cmd.Context(), service, command))
		},
	}
	e.register(cmd.Flags())
	cmd.Flags().IntVar(&e.index, "index", 1, `Which of the service's running containers to use, in the order of "ps"`)
	return cmd
}

func (e *execution) run(ctx context.Context, service string, command []string) error {
	d, err := e.open(ctx, []string{service})
	if err != nil {
		return err
	}
	defer d.client.Close()
	pods, _, err := d.listPods(ctx, []string{service})
	if err != nil {
		return err
	}
	pods = filter(pods, func(pod *corev1.Pod) bool { return containerStateOf(pod) == stateRunning })
	if len(pods) == 0 {
		return d.notRunningError(service)
	}
	if e.index < 1 || e.index > len(pods) {
		return fmt.Errorf("service %q has no running container %d: set --index between 1 and %d", service, e.index, len(pods))
	}
	config, err := e.streamConfig()
	if err != nil {
		return err
	}
	pod := pods[e.index-1]
	session := kubeexec.ExecOptions{
		StreamOptions: kubeexec.StreamOptions{
			IOStreams:     e.rawStreams(),
			Namespace:     d.namespace,
			PodName:       pod.Name,
			ContainerName: containerNameOf(pod),
			Stdin:         e.interactive,
			TTY:           e.usesTerminal(e.rawStreams()),
		},
		Command:   e.wrap(command),
		Executor:  &kubeexec.DefaultRemoteExecutor{},
		PodClient: d.kube.CoreV1(),
		Config:    config,
	}
	return session.Run()
}

//go:embed asuser.sh
var asUserScript string

// wrap applies the flags inside the container, because the API's exec takes only a command. The command therefore
// has no privilege that Pod Security denies the container.
func (e *execution) wrap(command []string) []string {
	if len(e.variables) > 0 {
		command = slices.Concat([]string{"env", "--"}, e.variables, command)
	}
	if e.user != "" {
		user, group, _ := strings.Cut(e.user, ":")
		command = append([]string{"sh", "-c", asUserScript, "sh", cmp.Or(user, "0"), group}, command...)
	}
	if e.workdir != "" {
		command = append([]string{"sh", "-c", `cd -- "$1" && shift && exec "$@"`, "sh", e.workdir}, command...)
	}
	return command
}
