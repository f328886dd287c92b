package volume

import (
	"context"
	"fmt"
	"io"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

// repositoryReport is what a repository receives, apart from the cluster state.
type repositoryReport struct {
	name, defaultRepository string
	plan                    backupPlan
	used                    map[string]int64 // by volume; without those whose node did not respond
}

// reportBackups prints what will be backed up to a repository that was just saved. It only warns of an error, because
// the caller must still print the key.
func (v *volumes) reportBackups(ctx context.Context, repository *corev1.Secret) {
	if persistent.RepositoryStatusOf(repository).ReadOnly {
		return
	}
	report, err := v.repositoryReport(ctx, persistent.RepositoryName(repository))
	if err == nil {
		err = report.print(v.Out)
	}
	if err != nil {
		fmt.Fprintf(v.ErrOut, "Warning: cannot list what will be backed up: %v\n", err)
	}
}

func (v *volumes) repositoryReport(ctx context.Context, name string) (repositoryReport, error) {
	r := repositoryReport{name: name, used: map[string]int64{}}
	checked, err := v.client.BackUpState(ctx, &volumedata.StateBackupRequest{Repository: name, DryRun: true})
	if err != nil {
		return r, err
	}
	r.defaultRepository = checked.DefaultRepository
	if r.plan, err = v.planBackup(ctx, r.defaultRepository); err != nil {
		return r, err
	}
	v.measureHostPaths(ctx, r)
	summaries, err := v.client.Volumes(ctx, metav1.NamespaceAll)
	for _, s := range summaries {
		if s.Used != nil {
			r.used[s.Name] = *s.Used
		}
	}
	return r, err
}

func (r repositoryReport) print(out io.Writer) error {
	switch r.defaultRepository {
	case r.name:
		fmt.Fprintln(out, `Each local PVC is backed up to it daily, unless its annotation troupe.sh/backup-schedule or its StorageClass says otherwise.`)
	case "":
		fmt.Fprintln(out, "It is reserved for snapshots, so PVCs are not backed up by default: add another repository for them.")
	default:
		fmt.Fprintf(out, "PVCs are backed up to repository %s, unless their annotation troupe.sh/backup-to or their StorageClass names this one.\n", r.defaultRepository)
	}
	if err := r.printVolumes(out); err != nil || r.defaultRepository != r.name {
		return err
	}
	for _, line := range r.plan.omissions() {
		fmt.Fprintln(out, "Note:", line)
	}
	for _, m := range r.plan.unrecorded {
		fmt.Fprintf(out, "Note: %s cannot be backed up, because %v\n", m.subject(), m.remedy())
	}
	return nil
}

func (r repositoryReport) printVolumes(out io.Writer) error {
	included := slices.DeleteFunc(slices.Clone(r.plan.volumes), func(p volumePlan) bool { return p.policy.Schedule == nil || p.policy.Repository != r.name })
	if len(included) == 0 {
		return nil
	}
	rows := [][]string{{"DATA", "USED", "SCHEDULE"}}
	var total int64
	qualifier := "about"
	for _, p := range included {
		used, isKnown := r.used[p.volume]
		total += used
		size := output.BinarySize(used)
		if !isKnown {
			size, qualifier = "<unknown>", "at least"
		}
		rows = append(rows, []string{p.subject(), size, p.policy.ScheduleText})
	}
	if err := output.Table(out, rows); err != nil {
		return err
	}
	fmt.Fprintf(out, "That is %s %s before compression. To back up everything now, run \"troupe backup\".\n", qualifier, output.BinarySize(total))
	return nil
}
