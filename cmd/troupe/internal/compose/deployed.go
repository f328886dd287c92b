package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

// deployed is a project as it exists in the cluster, for the commands that act on its pods.
type deployed struct {
	*target
	file         *project.Project  // nil if the project has only a name
	serviceNames map[string]string // as in the file, by the workload's name
}

// open connects to the project, and checks that it has the named services. The caller closes target.client.
func (o *options) open(ctx context.Context, services []string) (*deployed, error) {
	name := o.requestedName()
	file, err := project.Load(ctx, o.project)
	if err == nil {
		name = file.Name
	} else if name == "" {
		return nil, withNameHint(err)
	} else {
		o.warnOfUnreadFile(err)
	}
	t, err := o.connect(ctx, name, defaultWaitTimeout)
	if err != nil {
		return nil, err
	}
	d := &deployed{target: t, file: file, serviceNames: map[string]string{}}
	for _, workload := range d.workloads(nil) {
		d.serviceNames[workload.GetName()] = workload.GetName()
	}
	if file != nil {
		for service := range file.AllServices() {
			d.serviceNames[convert.Name(service)] = service
		}
		err = t.checkOrigin(file)
	}
	if err := errors.Join(err, d.checkServices(services)); err != nil {
		return nil, errors.Join(err, t.client.Close())
	}
	return d, nil
}

// warnOfUnreadFile is for a command that continues with only the project's name.
func (o *options) warnOfUnreadFile(loadErr error) {
	if len(o.project.Files)+len(o.project.EnvFiles) > 0 {
		o.warn("--file and --env-file have no effect, because the project cannot be read: %v", loadErr)
	}
}

func withNameHint(loadErr error) error {
	return fmt.Errorf("%w\nwith --project-name, the command needs no file", loadErr)
}

func (d *deployed) checkServices(services []string) error {
	known := sets.New[string]()
	for _, name := range d.serviceNames {
		known.Insert(name)
	}
	for _, name := range services {
		if known.Len() == 0 {
			return d.notUpError()
		}
		if d.serviceNames[convert.Name(name)] == "" {
			return fmt.Errorf("project %s has no service %q: choose from %s", d.projectName, name, strings.Join(sets.List(known), ", "))
		}
	}
	return nil
}

func (d *deployed) notUpError() error {
	return fmt.Errorf(`project %s has no services in namespace %s: start it with "troupe compose up", or find it with "troupe compose ls"`, d.projectName, d.namespace)
}

// isSelected reports whether a workload belongs to one of the named services. No names select all.
func isSelected(workload string, services []string) bool {
	return len(services) == 0 || slices.ContainsFunc(services, func(name string) bool { return convert.Name(name) == workload })
}

func (d *deployed) workloads(services []string) []*object {
	return filter(ofKind(d.owned, kindDeployment, kindJob), func(o *object) bool { return isSelected(o.GetName(), services) })
}

// listPods returns the pods of the named services, or of all, sorted by name. They include the pods of "run".
func (t *target) listPods(ctx context.Context, services []string) (replicas, oneOffs []*corev1.Pod, err error) {
	list, err := t.kube.CoreV1().Pods(t.namespace).List(ctx, metav1.ListOptions{LabelSelector: t.selector.String()})
	if err != nil {
		return nil, nil, err
	}
	slices.SortFunc(list.Items, func(a, b corev1.Pod) int { return strings.Compare(a.Name, b.Name) })
	for _, pod := range list.Items {
		if service, isOneOff := pod.Labels[oneOffServiceLabel]; isOneOff {
			if isSelected(service, services) {
				oneOffs = append(oneOffs, &pod)
			}
		} else if isSelected(serviceOf(&pod), services) {
			replicas = append(replicas, &pod)
		}
	}
	return replicas, oneOffs, nil
}

// notRunningError explains why a service has no running container.
func (d *deployed) notRunningError(service string) error {
	switch workloads := d.workloads([]string{service}); {
	case len(workloads) == 0:
		return fmt.Errorf(`service %q is not running in namespace %s: start it with "troupe compose up %[1]s"`, service, d.namespace)
	case workloads[0].GetKind() == kindJob:
		return fmt.Errorf(`service %q runs once, and is not running: use "troupe compose run --rm %[1]s"`, service)
	case sleep.Asleep(workloads[0]):
		return fmt.Errorf("service %q is sleeping: a request to one of its ports wakes it", service)
	default:
		return fmt.Errorf(`service %q is not running: "troupe -n %s why %s" shows the cause`, service, d.namespace, keyOf(workloads[0]))
	}
}
