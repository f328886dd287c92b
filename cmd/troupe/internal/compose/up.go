package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/kubectl/pkg/util/templates"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

// up is one run of "troupe compose up".
type up struct {
	*target
	build, noBuild   bool
	pull             pullFlag
	onlyPulls        bool // the command is "pull"
	skipDependencies bool
	forceRecreate    bool
	withRegistryAuth bool
	removeOrphans    bool
	renewAnonVolumes bool
	waitHealthy      bool
	copyBinds        *bool             // nil: decided by [up.planBinds]
	imports          map[string]string // the source of each volume

	file      *project.Project
	nodes     []*corev1.Node           // empty if the user cannot list them
	node      string                   // on which the command runs, if any
	plan      *convert.Plan            // of the selected services
	images    map[string]resolvedImage // by the service's name in the file
	leftAlone []string                 // the services that "run" finds deployed, and does not update
	obsolete  []*object
	outdated  []*object // PVCs with copies that host paths replace
	fills     []fill
	states    sync.Map // the last reported state of each service

	withDependencies *convert.Plan // the plan before --no-deps has narrowed it

	imageErrors map[string]error // by deployed service: why its image is unavailable

	dataOrigins map[string]persistent.Origin // of the existing copies of directories, by PVC

	unenforced []*object // the planned PVCs whose size has caused a warning

	renewed      sets.Set[string]         // the workloads whose anonymous volumes are discarded
	volumeCopies map[string][]*volumeCopy // by workload

	stoppedForFills map[key]*object // the workloads that ran before a copy
}

func newUp(o *options) *cobra.Command {
	u := &up{}
	waitTimeout := defaultWaitTimeout
	cmd := &cobra.Command{
		Use:   "up [SERVICE...]",
		Short: "Create or update the services of a Compose project",
		Long: templates.LongDesc(`
			Create or update all services, or the named ones and their dependencies, in the order of
			depends_on. The command checks the project against the cluster before it changes anything,
			and returns when the containers have started.

			A service keeps its image until this command finds that a pull, load or push has moved its tag.

			On a node, bind mounts are host paths, and their services stay on that node. Elsewhere, each
			directory is copied into a new PVC, as are those that a service lists in x-troupe.copy_binds. It is
			copied again only if it has changed, and all services mount it read-only.`),
		Example: templates.Examples(`
			# Start the project in this directory, and wait until it is healthy
			troupe compose up --wait

			# Bring a volume along from Docker, after "docker compose stop"
			troupe compose up --import pg_data=/var/lib/docker/volumes/shop_pg_data/_data

			# Rebuild and update one service
			troupe compose -f compose.yaml -f production.yaml up --build web`),
	}
	flags := cmd.Flags()
	cmd.RunE = interruptible(func(ctx context.Context, services []string) (err error) {
		if u.file, err = o.load(ctx, services); err != nil {
			return err
		}
		u.removeOrphans = removesOrphans(flags, u.file)
		if u.removeOrphans && isEnabled(u.file, ignoreOrphansVariable) {
			return fmt.Errorf("%s contradicts --remove-orphans and %s: use only one of them", ignoreOrphansVariable, removeOrphansVariable)
		}
		if u.target, err = o.connect(ctx, u.file.Name, waitTimeout); err != nil {
			return err
		}
		defer u.client.Close()
		return u.run(ctx, services)
	})
	flags.BoolP("detach", "d", false, "Has no effect: services always run in the background")
	flags.BoolVar(&u.build, "build", false, "Build images even if the cluster has them")
	flags.BoolVar(&u.noBuild, "no-build", false, "Build no images; nodes pull those that the cluster lacks")
	flags.Var(&u.pull, "pull", "When to pull images: always, missing or never (default each service's pull_policy)")
	flags.BoolVar(&u.forceRecreate, "force-recreate", false, "Replace the pods of the named services, or of all, even if nothing has changed")
	flags.BoolVar(&u.skipDependencies, "no-deps", false, "Do not start, update or wait for the dependencies of the named services")
	flags.BoolVar(&u.withRegistryAuth, "with-registry-auth", false, `Store the credentials of "docker login" for the services' registries in a Secret, which later runs keep`)
	flags.Bool(removeOrphansFlag, false, "Remove the project's services that are not in the file. "+removeOrphansVariable+" sets the default")
	flags.BoolVarP(&u.renewAnonVolumes, "renew-anon-volumes", "V", false, "Discard the anonymous volumes of the services that are replaced, including their images' VOLUMEs. The dependencies of named services keep theirs")
	flags.BoolVar(&u.waitHealthy, "wait", false, "Wait until the services are healthy")
	flags.Var((*durationFlag)(&waitTimeout), "wait-timeout", "Maximum time to wait for each service; 0 means no limit")
	flags.StringToStringVar(&u.imports, "import", nil, "Fill a volume or a copied directory's PVC once from a directory or a tar file, given as VOLUME=SOURCE; can be repeated. Its services stop meanwhile, and its previous data is kept like that of a deleted PVC")
	copyBinds := flags.Bool("copy-binds", false, "Copy bind mounts into the cluster even on a node, so that their services can move. Later runs keep the copies, unless this is set to false")
	cmd.PreRun = func(*cobra.Command, []string) {
		if flags.Changed("copy-binds") {
			u.copyBinds = copyBinds
		}
	}
	cmd.MarkFlagsMutuallyExclusive("build", "no-build")
	return cmd
}

func (u *up) run(ctx context.Context, services []string) (err error) {
	if len(services) > 0 && !ptr.Deref(u.copyBinds, true) {
		return errors.New("--copy-binds=false applies only to the whole project: omit the services")
	}
	whole, err := u.planProject(ctx)
	if err != nil {
		return err
	}
	if err := u.planServices(ctx, whole, services); err != nil {
		return err
	}
	defer u.noteDeletedData(ctx, u.plannedClaims()...)
	u.selectRenewed(services)
	u.obsolete = obsoleteObjects(u.plan, slices.DeleteFunc(slices.Clone(u.owned), isReservation), u.removesService)
	u.planRecopies(ctx)
	if err := u.planRecreation(services); err != nil {
		return err
	}
	for _, finding := range u.plan.Warnings {
		u.warn("%s", finding)
	}
	namespace, isNew, err := u.checkNamespace(ctx)
	if err != nil {
		return err
	}
	builds, buildErr := u.planBuilds(ctx)
	if err := errors.Join(buildErr, u.preflight(ctx, namespace, isNew)); err != nil {
		return fmt.Errorf("project %s cannot start, and nothing was changed:\n%w", u.projectName, err)
	}
	if err := u.completePlan(ctx, builds, isNew); err != nil {
		return fmt.Errorf("project %s cannot start, and no service was changed:\n%w", u.projectName, err)
	}
	if err := u.planImageVolumes(ctx, u.plan.Services, isNew); err != nil {
		return fmt.Errorf("project %s cannot start, and no service was changed:\n%w", u.projectName, err)
	}
	if err := u.guardUpdatedMounts(ctx, u.plan.Services); err != nil {
		return fmt.Errorf("project %s cannot start, and no service was changed:\n%w", u.projectName, err)
	}
	if err := u.checkImageErrors(ctx); err != nil {
		return fmt.Errorf("project %s cannot be updated, and no service was changed:\n%w", u.projectName, err)
	}
	if err := errors.Join(u.planRenewal(ctx), u.planVolumeCopies(ctx), u.checkReplacementsCanRun(ctx)); err != nil {
		if len(builds) > 0 {
			return fmt.Errorf("the images of project %s were pushed, but no pod was replaced:\n%w", u.projectName, err)
		}
		return fmt.Errorf("project %s cannot be updated, and nothing was changed:\n%w", u.projectName, err)
	}
	if isNew {
		if err := u.createNamespace(ctx, namespace); err != nil {
			return err
		}
	}
	if err := u.recordHostPaths(ctx, whole); err != nil {
		return err
	}
	u.warnOfOrphans(u.file, u.stayingOrphans(), "up")
	u.warnOfUnmountedData()
	u.warnOfRenamedVolumes()
	err = u.deploy(ctx)
	// This also concerns the services that have started before a failure.
	u.warnOfNewAddresses(ctx)
	if err != nil {
		return err
	}
	if err := u.reportAddresses(ctx); err != nil {
		return err
	}
	if err := u.releaseReservations(ctx); err != nil {
		return err
	}
	u.summarize(ctx)
	return nil
}

// planProject translates all services for this cluster.
func (u *up) planProject(ctx context.Context) (_ *convert.Plan, err error) {
	if err := u.checkOrigin(u.file); err != nil {
		return nil, err
	}
	if err := u.readNodes(ctx); err != nil {
		return nil, err
	}
	if u.node, err = u.localNode(ctx); err != nil {
		return nil, err
	}
	return u.planBinds()
}

// planServices sets [up.plan] to the named services and, without --no-deps, their dependencies.
func (u *up) planServices(ctx context.Context, whole *convert.Plan, names []string) error {
	u.plan = selectServices(whole, names)
	if err := u.planStableAddresses(ctx); err != nil {
		return err
	}
	if err := u.planRegistryAuth(ctx); err != nil {
		return err
	}
	for _, o := range u.plan.Shared {
		setAnnotation(o, originAnnotation, originOf(u.file))
	}
	u.withDependencies = u.plan
	if u.skipDependencies && len(names) > 0 {
		u.plan = narrowPlan(u.plan, sets.New(names...))
	}
	return u.prepareClaims(ctx)
}

// completePlan builds and pulls the images, and adds to the plan what depends on them. It changes no service.
func (u *up) completePlan(ctx context.Context, builds []build, namespaceIsNew bool) error {
	if err := u.buildImages(ctx, builds); err != nil {
		return err
	}
	if err := u.resolveImages(ctx, namespaceIsNew); err != nil {
		return err
	}
	if err := u.completeTemplates(ctx); err != nil {
		return err
	}
	var errs []error
	for _, s := range u.plan.Services {
		errs = append(errs, u.checkObject(ctx, s.Workload, namespaceIsNew))
	}
	return errors.Join(errs...)
}

func (u *up) createNamespace(ctx context.Context, namespace *corev1.Namespace) error {
	if _, err := u.kube.CoreV1().Namespaces().Create(ctx, namespace, metav1.CreateOptions{}); err != nil {
		return err
	}
	u.report("namespace/%s created", u.namespace)
	return nil
}

// deploy changes the namespace's objects. After an interruption at any point, a new run completes the work.
func (u *up) deploy(ctx context.Context) error {
	if err := u.removeRenewedClaims(ctx); err != nil {
		return err
	}
	claims, shared := partition(u.plan.Shared, kindPVC)
	if err := u.provideVolumes(ctx, claims); err != nil {
		return err
	}
	// A renamed service must release its volumes, ports and hosts before its successor starts. Old pods
	// need their configuration and policies until they are replaced.
	removeFirst, removeLast := partition(u.obsolete, kindDeployment, kindJob, kindService, kindIngress)
	if err := u.reserve(ctx, removeFirst); err != nil {
		return err
	}
	if err := u.removeAll(ctx, removeFirst, nil); err != nil {
		return err
	}
	if err := u.applyAll(ctx, shared); err != nil {
		return err
	}
	if err := u.startServices(ctx); err != nil {
		return err
	}
	return u.removeAll(ctx, removeLast, nil)
}

func (u *up) readNodes(ctx context.Context) error {
	list, err := u.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return ignoreForbidden(err)
	}
	u.nodes = nil
	for i := range list.Items {
		u.nodes = append(u.nodes, &list.Items[i])
	}
	return nil
}

// ignoreForbidden is for the facts that a tenant cannot read, and can do without.
func ignoreForbidden(err error) error {
	if apierrors.IsForbidden(err) {
		return nil
	}
	return err
}
