package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

// down holds the flags of "troupe compose down".
type down struct {
	*options
	volumes      bool
	graceSeconds *int64
	waitTimeout  time.Duration
}

func newDown(o *options) *cobra.Command {
	d := &down{options: o, waitTimeout: defaultWaitTimeout}
	cmd := &cobra.Command{
		Use:   "down [SERVICE...]",
		Short: "Stop and remove a Compose project",
		Long: templates.LongDesc(`
			Stop the named services, or those of all profiles, each before its dependencies, and delete
			their objects and the pods of "run". The namespace stays. Unless you add --volumes, so do the PVCs, and
			other tenants cannot take the project's hosts and published ports.
			A deleted PVC's data is kept, by default for a week. A note shows how to free its space.
			If "up" warns that an image's VOLUME has no PVC, its data is deleted immediately.

			With --project-name, the command needs no Compose file.`),
		RunE: interruptible(d.run),
	}
	flags := cmd.Flags()
	flags.BoolVar(&d.volumes, "volumes", false, "Also delete the project's PVCs, including copied bind mounts, but not external volumes")
	// Only a flag with the same name can replace the global -v. A verbosity such as -v=1 must not delete data.
	flags.BoolFuncP("v", "v", "Same as --volumes", func(value string) error {
		if value != "true" {
			return errors.New("in this command, -v means --volumes and takes no value")
		}
		d.volumes = true
		return nil
	})
	flags.FuncP("timeout", "t", "Kill containers that have not stopped after this many `seconds` (default their stop_grace_period)", func(value string) error {
		var grace durationFlag
		err := grace.Set(value)
		d.graceSeconds = new(max(1, int64(time.Duration(grace).Seconds()))) // 0 would not wait for the containers to exit
		return err
	})
	flags.Var((*durationFlag)(&d.waitTimeout), "wait-timeout", "Maximum time to wait for each service to stop; 0 means no limit")
	flags.Bool("remove-orphans", false, "Has no effect: services that are no longer in the file are removed too")
	return cmd
}

func (d *down) run(ctx context.Context, services []string) error {
	if d.volumes && len(services) > 0 {
		return errors.New(`--volumes applies only to the whole project: omit the services, or use "troupe delete pvc"`)
	}
	name, file, err := d.readProject(ctx)
	if err != nil {
		return err
	}
	t, err := d.connect(ctx, name, d.waitTimeout)
	if err != nil {
		return err
	}
	defer t.client.Close()
	_, oneOffs, err := t.listPods(ctx, services)
	if err != nil {
		return err
	}
	if len(t.owned)+len(oneOffs) == 0 {
		d.warn("project %s has no objects in namespace %s", name, t.namespace)
		return nil
	}
	claims, objects := partition(t.owned, kindPVC)
	if file != nil {
		if err := t.checkOrigin(file); err != nil {
			return err
		}
		claims = filter(claims, func(o *object) bool { return !isExternal(file, o.GetName()) })
	}
	if len(services) > 0 {
		objects, claims = d.objectsOf(services, objects), nil
	}
	if !d.volumes {
		objects = slices.DeleteFunc(objects, isReservation)
	}
	if err := t.checkRemovable(ctx, objects...); err != nil {
		return fmt.Errorf("nothing was changed:\n%w", err)
	}
	if !d.volumes {
		if err := t.reserve(ctx, objects); err != nil {
			return err
		}
	}
	err = concurrently(oneOffs, func(pod *corev1.Pod) error {
		if err := t.removeOneOff(ctx, pod, d.graceSeconds); err != nil {
			return err
		}
		d.report("pod/%s deleted", pod.Name)
		return nil
	})
	if err != nil {
		return err
	}
	if err := t.removeAll(ctx, objects, d.graceSeconds); err != nil {
		return err
	}
	if d.volumes {
		return t.removeClaims(ctx, claims)
	}
	for _, claim := range claims {
		d.report("%s kept (--volumes deletes it)", keyOf(claim))
	}
	return nil
}

// readProject returns the project's name, and its file unless the command can do without it.
func (d *down) readProject(ctx context.Context) (name string, file *project.Project, err error) {
	switch file, err = project.Load(ctx, d.project); {
	case err == nil:
		return file.Name, file, nil
	case d.volumes && !errors.Is(err, project.ErrNoFile): // the unreadable file may declare external volumes
		return "", nil, err
	case d.requestedName() == "":
		return "", nil, withNameHint(err)
	}
	d.warnOfUnreadFile(err)
	return d.requestedName(), nil, nil
}

func isExternal(file *project.Project, claim string) bool {
	for _, v := range file.Volumes {
		if v.External && (v.Name == claim || convert.Name(v.Name) == claim) {
			return true
		}
	}
	return false
}

func (d *down) objectsOf(services []string, all []*object) (selected []*object) {
	for _, name := range services {
		objects := filter(all, func(o *object) bool { return serviceOf(o) == convert.Name(name) })
		if len(objects) == 0 {
			d.warn("service %q has no objects", name)
		}
		selected = append(selected, objects...)
	}
	return selected
}

// removeClaims deletes PVCs. Like Docker, it keeps one that something outside the project uses.
func (t *target) removeClaims(ctx context.Context, claims []*object) error {
	pods, err := t.kube.CoreV1().Pods(t.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	users := map[string]key{} // by PVC
	for _, p := range pods.Items {
		for _, name := range claimsOf(p.Spec) {
			if p.DeletionTimestamp == nil {
				users[name] = key{"Pod", p.Name}
			}
		}
	}
	for k, o := range t.existing { // a sleeping workload has no pods
		for _, name := range claimsOf(templateOf(o).Spec) {
			if !t.owns(o) {
				users[name] = k
			}
		}
	}
	return concurrently(claims, func(claim *object) error {
		if user, inUse := users[claim.GetName()]; inUse {
			t.warn("%s is kept, because %s uses it", keyOf(claim), user)
			return nil
		}
		return t.remove(ctx, claim, nil)
	})
}

// downCommand returns the command that stops this project, whichever project the working directory has.
func (t *target) downCommand() string {
	return fmt.Sprintf("troupe -n %s compose -p %s down", t.namespace, t.projectName)
}
