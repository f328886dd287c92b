package compose

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

// down holds the flags of "troupe compose down".
type down struct {
	*options
	flags        *pflag.FlagSet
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
			Stop the named services, or the file's in all profiles, each before its dependencies, and delete
			their objects and the pods of "run". The namespace stays. Unless you add --volumes, so do the PVCs, and
			other tenants cannot take the project's hosts and published ports.
			A deleted PVC's data is kept, by default for a week. A note shows how to free its space.
			If "up" warns that an image's VOLUME has no PVC, its data is deleted immediately.

			With --project-name and without --file, the command needs no Compose file, and covers the whole project.`),
		RunE: interruptible(d.run),
	}
	flags := cmd.Flags()
	d.flags = flags
	flags.BoolVar(&d.volumes, "volumes", false, "Also delete the PVCs of the file's named and anonymous volumes. External volumes and the copies of bind mounts stay")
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
	flags.Bool(removeOrphansFlag, false, "Also remove the project's services that are not in the file. "+removeOrphansVariable+" sets the default")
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
	_, oneOffs, err := t.listPods(ctx, nil)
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
	if d.coversWholeProject() {
		file = nil
	}
	var staying []*object // orphans
	switch withOrphans := file != nil && removesOrphans(d.flags, file); {
	case len(services) > 0:
		if withOrphans {
			services = slices.Concat(services, sets.List(namesOf(t.orphansOf(file)).Delete(services...)))
		}
		objects, claims = d.objectsOf(services, objects), nil
	case file != nil && !withOrphans:
		staying = t.orphansOf(file)
		objects = withoutNeedsOf(staying, objects)
		t.warnOfOrphans(file, staying, "down")
	}
	oneOffs = filter(oneOffs, func(pod *corev1.Pod) bool {
		service := pod.Labels[oneOffServiceLabel]
		return isSelected(service, services) && !namesOf(staying).Has(service)
	})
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
		defer t.noteDeletedData(ctx)
		return t.deleteVolumes(ctx, claims, file, staying)
	}
	for _, claim := range claims {
		if reasonToSpare(claim, file) == "" {
			d.report("%s kept (--volumes deletes it)", keyOf(claim))
		} else {
			d.report("%s kept", keyOf(claim))
		}
	}
	return nil
}

// coversWholeProject reports whether the user has named a project but no file. As in Docker, a file in the working
// directory then selects no services, because it can belong to any project.
func (d *down) coversWholeProject() bool {
	return d.project.Name != "" && len(d.project.Files) == 0 && os.Getenv(consts.ComposeFilePath) == ""
}

// withoutNeedsOf omits the workloads' own objects and, if there is a workload, those that the project shares.
func withoutNeedsOf(workloads, objects []*object) []*object {
	names := namesOf(workloads)
	return filter(objects, func(o *object) bool {
		if serviceOf(o) == "" {
			return names.Len() == 0
		}
		return !names.Has(serviceOf(o))
	})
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

// downCommand returns the command that stops this project, whichever project the working directory has.
func (t *target) downCommand() string {
	return fmt.Sprintf("troupe -n %s compose -p %s down", t.namespace, t.projectName)
}
