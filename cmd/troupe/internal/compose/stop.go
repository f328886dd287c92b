package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

func newStop(o *options) *cobra.Command {
	return o.inPlaceCommand((*deployed).stop, &cobra.Command{
		Use:   "stop [SERVICE...]",
		Short: "Stop the containers of a Compose project, and keep their files",
		Long: templates.LongDesc(`
			Stop all services, or the named ones, each before its dependencies. Each container has its
			stop_grace_period to exit. The services keep their pods, files and volumes, and stay stopped after a
			reboot. "troupe compose start" or "troupe compose up" starts them again.`),
	})
}

func newStart(o *options) *cobra.Command {
	return o.inPlaceCommand((*deployed).start, &cobra.Command{
		Use:   "start [SERVICE...]",
		Short: "Start the stopped containers of a Compose project",
		Long: templates.LongDesc(`
			Start all stopped services, or the named ones and their dependencies, in the order of depends_on.
			A Job that has finished does not run again. To apply changes of the file, use "troupe compose up".`),
	})
}

// inPlaceCommand makes cmd call run for a project that is up.
func (o *options) inPlaceCommand(run func(*deployed, context.Context, []string) error, cmd *cobra.Command) *cobra.Command {
	waitTimeout := defaultWaitTimeout
	cmd.Flags().Var((*durationFlag)(&waitTimeout), "wait-timeout", "Maximum time to wait for each service; 0 means no limit")
	cmd.RunE = interruptible(func(ctx context.Context, services []string) error {
		d, err := o.open(ctx, services)
		if err != nil {
			return err
		}
		defer d.client.Close()
		if len(d.workloads(nil)) == 0 {
			return d.notUpError()
		}
		d.waitTimeout = waitTimeout
		return run(d, ctx, services)
	})
	return cmd
}

func (d *deployed) stop(ctx context.Context, services []string) error {
	for _, stage := range stopOrder(d.workloads(services)) {
		if err := concurrently(stage, func(workload *object) error { return d.stopService(ctx, workload) }); err != nil {
			return err
		}
	}
	return nil
}

func (d *deployed) stopService(ctx context.Context, workload *object) error {
	service := d.serviceNames[workload.GetName()]
	if sleep.Asleep(workload) {
		d.warn("%v", d.notRunningError(service))
		return nil
	}
	d.report("%s: stopping", service)
	if err := d.stopInPlace(ctx, workload); err != nil {
		return fmt.Errorf("stop service %q: %w", service, err)
	}
	d.report("%s: stopped", service)
	return nil
}

func (d *deployed) start(ctx context.Context, services []string) error {
	for _, service := range services {
		if len(d.workloads([]string{service})) == 0 {
			return d.notRunningError(service)
		}
	}
	for _, stage := range slices.Backward(stopOrder(d.workloads(d.withDependencies(services)))) {
		if err := concurrently(stage, func(workload *object) error { return d.startStopped(ctx, workload) }); err != nil {
			return err
		}
	}
	return nil
}

// withDependencies adds the services that the named ones depend on.
func (d *deployed) withDependencies(services []string) []string {
	selected := slices.Clone(services)
	for i := 0; i < len(selected); i++ { // selected grows during the loop
		for _, workload := range d.workloads(selected[i : i+1]) {
			dependencies := dockercompat.Split(workload.GetAnnotations()[dependsOnAnnotation])
			selected = append(selected, filter(dependencies, func(name string) bool { return !isSelected(name, selected) })...)
		}
	}
	return selected
}

func (d *deployed) startStopped(ctx context.Context, workload *object) error {
	service := d.serviceNames[workload.GetName()]
	pods, err := d.activePods(ctx, workload)
	if err != nil {
		return err
	}
	if len(pods) == 0 {
		d.printLine(d.ErrOut, "Note: "+d.notRunningError(service).Error())
	}
	stopped := filter(pods, dockercompat.IsStopped)
	if len(stopped) == 0 {
		return nil
	}
	if err := d.awaitDependencies(ctx, service); err != nil {
		return err
	}
	if err := concurrently(stopped, func(pod *corev1.Pod) error { return d.startStoppedPod(ctx, pod) }); err != nil {
		return fmt.Errorf("start service %q: %w", service, err)
	}
	d.report("%s: started", service)
	return nil
}

// awaitDependencies waits for the conditions in a service's depends_on, which only the file has.
func (d *deployed) awaitDependencies(ctx context.Context, service string) error {
	if d.file == nil {
		return nil
	}
	for name, dependency := range d.file.AllServices()[service].DependsOn {
		c := conditionsInFile[dependency.Condition]
		workloads := d.workloads([]string{name})
		if c == started || !dependency.Required || len(workloads) == 0 {
			continue
		}
		d.report("%s: waiting until %s is %s", service, name, c)
		stop := output.Await(d.ErrOut, "service %s to be %s", name, c)
		err := poll(ctx, d.waitTimeout, func(ctx context.Context) (bool, error) {
			o, err := d.observe(ctx, workloads[0], c)
			if o.failed {
				return true, errors.New("its Job has failed")
			}
			return o.reached != "", err
		})
		stop()
		if err != nil {
			return withCause(fmt.Errorf("service %q stays stopped, because %q is not %s: %w", service, name, c, err), d.why(ctx, workloads[0]))
		}
	}
	return nil
}
