package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages/volumedata"
	"github.com/troupe-sh/troupe/sdk"
)

// clusterBackup is one run of "troupe backup".
type clusterBackup struct {
	volumes
	allVolumes bool
	repository string
	keep       int32
}

// NewClusterBackup returns "troupe backup".
func NewClusterBackup(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	b := &clusterBackup{volumes: volumes{agent: a, IOStreams: streams}}
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Back up the cluster's volumes and state now",
		Long: templates.LongDesc(`
			Back up every local PVC that has a backup schedule or an earlier backup, in all namespaces and one
			after another. Then back up the cluster state, with the cluster images in use.

			A warning names each volume that is left out, such as a CSI volume. If a backup fails, the others
			are still taken, and the exit code is 1.

			These backups and the scheduled ones never expire each other. Limit their number with --keep.`),
		Example: templates.Examples(`
			# Before a risky change, keeping the last three such backups
			troupe backup --keep 3

			# Put everything into one repository, to move to new hosts
			troupe backup --all-volumes --to default`),
		Args: cobra.NoArgs,
		RunE: b.run(func(ctx context.Context, _ []string) error { return b.backUpCluster(ctx) }),
	}
	cmd.Flags().BoolVar(&b.allVolumes, "all-volumes", false, "Also back up the local PVCs that have no backups")
	cmd.Flags().StringVar(&b.repository, "to", "", "Name of the repository for all PVCs and the state (default the repository that each already uses)")
	cmd.Flags().Int32Var(&b.keep, "keep", 0, "Number of this command's backups to keep of each PVC and of the state; 0 keeps all")
	return cmd
}

func (b *clusterBackup) backUpCluster(ctx context.Context) error {
	if b.keep < 0 {
		return errNegativeKeep
	}
	if b.repository != "" {
		if err := persistent.CheckRepositoryName(b.repository); err != nil {
			return err
		}
	}
	checked, err := b.client.BackUpState(ctx, &volumedata.StateBackupRequest{Repository: b.repository, DryRun: true})
	if err != nil {
		return fmt.Errorf("nothing was backed up: %w", err)
	}
	plans, err := b.planVolumes(ctx)
	if err != nil {
		return fmt.Errorf("nothing was backed up: %w", err)
	}
	var failed []string
	record := func(what string, err error) {
		if err != nil {
			failed = append(failed, what)
			fmt.Fprintf(b.ErrOut, "Cannot back up %s: %s\n", what, safetext.Line(err.Error(), safetext.MaxMessage))
		}
	}
	for _, p := range plans {
		if p.leftOut == "" {
			options := sdk.BackupOptions{Repository: cmp.Or(b.repository, p.repository), Keep: b.keep, ClusterBackup: true}
			record(p.subject(), b.backUpPVC(ctx, p.namespace, p.claim, p.fullName(), options))
		}
	}
	// The state comes last, because it records which repository has each volume's newest backup.
	imagesErr, err := b.backUpState(ctx, checked.Node)
	record("the cluster state", err)
	record("some cluster images", imagesErr)
	for _, p := range plans {
		if p.leftOut != "" {
			fmt.Fprintf(b.ErrOut, "Warning: %s is left out: %s\n", p.subject(), p.leftOut)
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("the backup lacks %s: fix the causes above and run the command again", strings.Join(failed, ", "))
	}
	return nil
}

func (b *clusterBackup) backUpState(ctx context.Context, leader string) (imagesErr, err error) {
	stop := b.followState(ctx, backingUp, "state", leader)
	result, err := b.client.BackUpState(ctx, &volumedata.StateBackupRequest{Repository: b.repository, Keep: b.keep})
	stop()
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(b.Out, "backup %s of the cluster state is written to repository %s and read back\n", result.Backup, result.Repository)
	if result.ImagesError != "" {
		imagesErr = errors.New(result.ImagesError)
	}
	return imagesErr, nil
}

// volumePlan is what a cluster backup does with a PVC.
type volumePlan struct {
	namespace, claim string
	repository       string // empty: the PVC's own
	leftOut          string // why the PVC is not backed up
	retainedVolume   string // instead of a PVC: the name of a volume that has none
}

func (p volumePlan) fullName() string { return p.namespace + "/" + p.claim }

func (p volumePlan) subject() string {
	if p.retainedVolume != "" {
		return "volume " + p.retainedVolume
	}
	return "PVC " + p.fullName()
}

func (b *clusterBackup) planVolumes(ctx context.Context) (plans []volumePlan, _ error) {
	pvs := map[string]*corev1.PersistentVolume{}
	for pv, err := range b.pvs().All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return nil, err
		}
		pvs[pv.Name] = pv
		if persistent.Ours(pv) && persistent.IsRetained(pv) {
			plans = append(plans, volumePlan{retainedVolume: pv.Name, leftOut: `no PVC uses it: if you need its data, find it with "troupe volume ls -A" and undelete it`})
		}
	}
	for pvc, err := range b.pvcs().Namespace(metav1.NamespaceAll).All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return nil, err
		}
		plans = append(plans, planVolume(pvc, pvs[pvc.Spec.VolumeName], b.allVolumes))
	}
	return plans, nil
}

// planVolume decides whether and where a PVC is backed up. pv can be nil.
func planVolume(pvc *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, allVolumes bool) volumePlan {
	plan := volumePlan{namespace: pvc.Namespace, claim: pvc.Name}
	switch {
	case pv == nil || pvc.Status.Phase != corev1.ClaimBound:
		plan.leftOut = "it is not bound to a volume"
	case pv.Spec.CSI != nil:
		plan.leftOut = fmt.Sprintf("its volume belongs to the CSI driver %s: back it up with that driver's tools", pv.Spec.CSI.Driver)
	case !persistent.Ours(pv):
		plan.leftOut = fmt.Sprintf("Troupe did not provision its volume %s: copy its data yourself", pv.Name)
	}
	if plan.leftOut != "" {
		return plan
	}
	status, err := persistent.StatusOf(pv)
	options, _ := volumepolicy.OptionsOf(status.Parameters, pvc.Annotations) // validated by the API
	inOwnRepository := func(b persistent.BackupRecord) bool { return b.Repository == options.BackupTo }
	switch {
	case err != nil: // the backup reports it
	case options.BackupSchedule != nil, slices.ContainsFunc(status.Backups, inOwnRepository):
	case len(status.Backups) > 0 && options.BackupTo == persistent.DefaultRepository: // which may not exist
		plan.repository = status.Backups[0].Repository
	case status.BackedUp.IsZero() && !allVolumes:
		plan.leftOut = "it has neither a backup schedule nor an earlier backup: add --all-volumes to include it"
	}
	return plan
}
