package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

func newRestart(o *options) *cobra.Command {
	var noDeps bool
	waitTimeout := 2 * time.Minute
	cmd := &cobra.Command{
		Use:   "restart [SERVICE...]",
		Short: "Restart the containers of a Compose project in place",
		Long: templates.LongDesc(`
			Restart all services, or the named ones, each after its dependencies. They keep their pods, host
			names, addresses, images and files. A stopped service starts, but a Job that
			has finished does not run again. To apply changes of the file, or of its secrets and configs, use "troupe compose up".`),
		RunE: interruptible(func(ctx context.Context, services []string) error {
			d, err := o.open(ctx, services)
			if err != nil {
				return err
			}
			defer d.client.Close()
			d.waitTimeout = waitTimeout
			selected := services
			if !noDeps {
				selected = d.withRestartingDependents(services)
			}
			if err := d.checkCanStart(ctx, selected); err != nil {
				return err
			}
			d.warnOfChangedFiles(ctx, selected)
			return d.restart(ctx, selected, services)
		}),
	}
	cmd.Flags().BoolVar(&noDeps, "no-deps", false, `Do not restart the services that depend on the named ones with "restart: true"`)
	cmd.Flags().Var((*durationFlag)(&waitTimeout), "wait-timeout", "Maximum time to wait for each container; 0 means no limit")
	return cmd
}

// withRestartingDependents adds the services that depend on the named ones with "restart: true".
func (d *deployed) withRestartingDependents(services []string) []string {
	if d.file == nil {
		return services
	}
	selected := slices.Clone(services)
	for i := 0; i < len(selected); i++ { // selected grows during the loop
		dependency := d.serviceNames[convert.Name(selected[i])]
		for name, config := range d.file.AllServices() {
			if config.DependsOn[dependency].Restart && !slices.Contains(selected, name) {
				selected = append(selected, name)
			}
		}
	}
	return selected
}

// restart restarts the selected services. It changes nothing unless each required service has a container.
func (d *deployed) restart(ctx context.Context, selected, required []string) error {
	if len(d.workloads(nil)) == 0 {
		return d.notUpError()
	}
	pods, _, err := d.listPods(ctx, selected)
	if err != nil {
		return err
	}
	restartable := map[string][]*corev1.Pod{} // by workload
	for _, pod := range pods {
		if state := containerStateOf(pod); state == stateRunning || state == stateRestarting || isStopped(pod) {
			restartable[serviceOf(pod)] = append(restartable[serviceOf(pod)], pod)
		}
	}
	for _, service := range required {
		if len(restartable[convert.Name(service)]) == 0 {
			return d.notRunningError(service)
		}
	}
	var errs []error
	for _, stage := range slices.Backward(stopOrder(d.workloads(selected))) {
		errs = append(errs, concurrently(stage, func(workload *object) error {
			return d.restartService(ctx, d.serviceNames[workload.GetName()], restartable[workload.GetName()])
		}))
	}
	return errors.Join(errs...)
}

func (d *deployed) restartService(ctx context.Context, service string, pods []*corev1.Pod) error {
	if len(pods) == 0 {
		d.warn("%v", d.notRunningError(service))
		return nil
	}
	d.report("%s: restarting", service)
	err := concurrently(pods, func(pod *corev1.Pod) error { return d.restartPod(ctx, pod) })
	if err != nil {
		return fmt.Errorf("restart service %q: %w", service, err)
	}
	d.report("%s: restarted", service)
	return nil
}
