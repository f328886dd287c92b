package compose

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"
)

// oneOff is one run of "troupe compose run".
type oneOff struct {
	up // provides the namespace, the images, the volumes and the dependencies
	processFlags
	service             string
	command, entrypoint types.ShellCommand // nil: the service's
	removeAfter, noDeps bool
	streams             genericiooptions.IOStreams // of the container
}

// interruptedCode is the exit code that shells report after SIGINT.
const interruptedCode = 130

func newRun(o *options, parent *cobra.Command) *cobra.Command {
	r := &oneOff{streams: o.rawStreams()}
	cmd := &cobra.Command{
		Use:   "run SERVICE [COMMAND [ARGUMENT...]]",
		Short: "Run a command in a new container of a service",
		Long: templates.LongDesc(`
			Run a command in a new pod with a service's image, variables, networks and volumes, and return
			its exit code. The pod publishes no ports, and gets none of the service's traffic. Missing
			dependencies start first, and existing services stay as they are. Put all flags before the service.

			The output passes through the pod's log, which merges standard error into standard output and suits
			only text. A file or a pipe must therefore take both streams. For a dump or an archive, write to a
			volume, or use "troupe compose exec". An interrupt stops and deletes the pod.`),
		Example: templates.Examples(`
			# Migrate a database
			troupe compose run --rm web ./manage.py migrate`),
		RunE: interruptible(func(ctx context.Context, args []string) (err error) {
			if r.service, r.command = splitCommand(args); r.service == "" {
				return errors.New(`specify a service, as in "troupe compose run --rm web sh"`)
			}
			if err := checkOutputIsLog(r.streams); err != nil {
				return err
			}
			o.Out = o.ErrOut // standard output belongs to the container
			if r.file, err = o.load(ctx, []string{r.service}); err != nil {
				return err
			}
			if r.target, err = o.connect(ctx, r.file.Name, defaultWaitTimeout); err != nil {
				return err
			}
			defer r.client.Close()
			if err := r.prepare(ctx); err != nil {
				return err
			}
			return passExitCode(r.execute(ctx))
		}),
	}
	flags := cmd.Flags()
	r.register(flags)
	flags.BoolVar(&r.removeAfter, "rm", false, `Delete the pod when the command exits; otherwise "down" deletes it`)
	flags.BoolVar(&r.noDeps, "no-deps", false, "Do not start or wait for the service's dependencies")
	flags.Func("entrypoint", "Replace the entrypoint with this `command`", func(value string) error {
		err := r.entrypoint.DecodeMapstructure(value)
		r.entrypoint = append(types.ShellCommand{}, r.entrypoint...) // empty, unlike nil, clears the image's entrypoint
		return err
	})
	// Docker's -p and -v must not be taken for the project's name and the verbosity.
	releaseShorthand(cmd, parent, "project-name")
	flags.FuncP("publish", "p", `Not supported: use "troupe port-forward"`, func(string) error {
		return errors.New(`the pod publishes no ports: use "troupe port-forward"; to name the project, put -p before "run"`)
	})
	rejectVolume := func(string) error {
		return errors.New("the pod has only the service's volumes: add this one in an override file")
	}
	flags.Func("volume", "Not supported: add the volume in an override file", rejectVolume)
	flags.FuncP("v", "v", "", rejectVolume) // only a flag with the same name can replace the global -v
	flags.Lookup("v").Hidden = true
	return cmd
}

// override returns the service's definition with the command line's changes.
func (r *oneOff) override(config types.ServiceConfig) types.ServiceConfig {
	if r.entrypoint != nil {
		config.Entrypoint = r.entrypoint
		config.Command = nil
	}
	if len(r.command) > 0 {
		config.Command = r.command
	}
	if r.user != "" {
		config.User = r.user
	}
	if r.workdir != "" {
		config.WorkingDir = r.workdir
	}
	config.Environment = types.MappingWithEquals{}.OverrideBy(config.Environment).OverrideBy(types.NewMappingWithEquals(r.variables))
	config.StdinOpen = r.interactive
	config.Tty = r.usesTerminal(r.streams)
	config.HealthCheck = &types.HealthCheckConfig{Disable: true}
	return config
}

// execute runs the pod, and returns an [exitCodeError] if its command fails.
func (r *oneOff) execute(ctx context.Context) error {
	pod, companions, err := r.planPod()
	if err != nil {
		return err
	}
	cleanUp := func() {
		if err := r.removeOneOff(context.WithoutCancel(ctx), pod, nil); err != nil {
			r.warn("%v", err)
		}
	}
	if err := r.startPod(ctx, pod, companions); err != nil {
		cleanUp()
		return fmt.Errorf("service %q did not start: %w", r.service, err)
	}
	stdout := &textCheck{out: r.streams.Out}
	exit, err := r.relay(ctx, pod, stdout)
	switch {
	case ctx.Err() != nil:
		cleanUp()
		return exitCodeError(interruptedCode)
	case err != nil: // a lost connection must not abort a migration
		return fmt.Errorf(`pod %s: %w; its command may still be running: see "troupe -n %s logs -f %[1]s"`, pod.Name, err, r.namespace)
	case r.removeAfter:
		cleanUp()
	}
	return r.resultOf(exit, stdout)
}

func (r *oneOff) resultOf(exit *corev1.ContainerStateTerminated, stdout *textCheck) error {
	switch {
	case exit.ExitCode != 0:
		if exit.Reason != "Error" { // such as OOMKilled, which the command cannot report itself
			r.warn("service %q: %s", r.service, strings.TrimSpace(exit.Reason+" "+exit.Message))
		}
		return exitCodeError(int(exit.ExitCode))
	case stdout.binary:
		return fmt.Errorf("the command succeeded, but the pod's log may have changed its binary output: %s", exactOutputAdvice)
	case stdout.size > maxReliableOutput:
		r.warn("log rotation may have dropped parts of this large output: %s", exactOutputAdvice)
	}
	return nil
}
