package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	watchtools "k8s.io/client-go/tools/watch"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/sdk"
)

func newRestart(o *options) *cobra.Command {
	var noDeps bool
	waitTimeout := 2 * time.Minute
	cmd := &cobra.Command{
		Use:   "restart [SERVICE...]",
		Short: "Restart the containers of a Compose project in place",
		Long: templates.LongDesc(`
			Restart all services, or the named ones, each after its dependencies. They keep their pods, host
			names, addresses and volumes, but not the files that they wrote elsewhere. A one-shot service that
			has finished does not run again. To apply changes of the file, use "troupe compose up".`),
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
		if state := containerStateOf(pod); state == stateRunning || state == stateRestarting {
			restartable[serviceOf(pod)] = append(restartable[serviceOf(pod)], pod)
		}
	}
	for _, service := range required {
		if len(restartable[convert.Name(service)]) == 0 {
			return d.notRunningError(service)
		}
	}
	if err := d.checkImageVolumesStay(ctx, selected); err != nil {
		return fmt.Errorf("nothing was restarted: %w", err)
	}
	var errs []error
	for _, stage := range slices.Backward(stopOrder(d.workloads(selected))) {
		errs = append(errs, concurrently(stage, func(workload *object) error {
			return d.restartService(ctx, d.serviceNames[workload.GetName()], restartable[workload.GetName()])
		}))
	}
	return errors.Join(errs...)
}

// checkImageVolumesStay fails if a restart could pull another image, which gets new VOLUMEs.
func (d *deployed) checkImageVolumesStay(ctx context.Context, services []string) error {
	for _, workload := range d.workloads(services) {
		container := templateOf(workload).Spec.Containers[0]
		hasDigest := strings.Contains(container.Image, "@")
		if container.ImagePullPolicy != corev1.PullAlways || hasDigest {
			continue
		}
		volumes, err := d.imageVolumesOf(ctx, workload)
		if err != nil {
			return fmt.Errorf("%s: look for data in its image's VOLUMEs: %w", keyOf(workload), err)
		}
		for _, v := range volumes {
			if !d.isEmpty(ctx, v) {
				return fmt.Errorf(`service %q has "pull_policy: always", and a newer image would start without the data in its VOLUME %q: `+
					`add that path to its volumes, and "troupe compose up" shows how to keep the data`, d.serviceNames[workload.GetName()], v.path)
			}
		}
	}
	return nil
}

func (d *deployed) restartService(ctx context.Context, service string, pods []*corev1.Pod) error {
	if len(pods) == 0 {
		d.warn("%v", d.notRunningError(service))
		return nil
	}
	ctx, cancel := watchtools.ContextWithOptionalTimeout(ctx, d.waitTimeout)
	defer cancel()
	d.report("%s: restarting", service)
	err := concurrently(pods, func(pod *corev1.Pod) error {
		restart, err := d.client.RestartPod(ctx, d.namespace, pod.Name, sdk.RestartOptions{UID: pod.UID})
		if err != nil {
			return err
		}
		if _, err := restart.Wait(ctx); err != nil {
			return fmt.Errorf(`%w: "troupe -n %s why pod/%s" shows its state`, err, d.namespace, pod.Name)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("restart service %q: %w", service, err)
	}
	d.report("%s: restarted", service)
	return nil
}
