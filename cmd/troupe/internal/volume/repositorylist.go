package volume

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/maintenance"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/sdk"
)

func (v *volumes) listRepositories(ctx context.Context) error {
	all, err := v.allRepositories(ctx)
	if err != nil {
		return err
	}
	var ofVolumes []maintenance.Record
	for pv, err := range sdk.For[*corev1.PersistentVolume](v.client).All(ctx, metav1.ListOptions{}) {
		if apierrors.IsForbidden(err) {
			fmt.Fprintln(v.ErrOut, "Warning: the sizes omit the backups of PVCs, because you cannot list PersistentVolumes.")
			break
		}
		if err != nil {
			return err
		}
		ofVolumes = append(ofVolumes, maintenance.RecordsOf(pv)...)
	}
	return v.printRepositories(all, ofVolumes)
}

func (v *volumes) printRepositories(all []*corev1.Secret, ofVolumes []maintenance.Record) error {
	rows := [][]string{{"NAME", "LOCATION", "SIZE", "MAINTAINED"}}
	for _, s := range all {
		v.warnOfStateError(s)
		v.noteReadOnly(s)
		name, location := persistent.RepositoryName(s), persistent.LocationOf(s)
		records := latestRecords(location, append(maintenance.RecordsOf(s), ofVolumes...))
		v.noteMaintenance(name, records)
		size, maintained := summarizeMaintenance(records)
		rows = append(rows, []string{name, location, size, maintained})
	}
	return output.Table(v.Out, rows)
}

// noteMaintenance prints one line for each reason why a maintenance has not run.
func (v *volumes) noteMaintenance(repository string, records []maintenance.Record) {
	pathsByReason := map[string][]string{}
	for _, r := range records {
		if r.Cause != "" {
			reason := strings.ToLower(string(r.Result)) + ": " + safetext.Line(r.Cause, safetext.MaxMessage)
			pathsByReason[reason] = append(pathsByReason[reason], r.Path)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(pathsByReason)) {
		fmt.Fprintf(v.ErrOut, "Maintenance of %s in repository %s %s\n", strings.Join(pathsByReason[reason], ", "), repository, reason)
	}
}

// latestRecords returns one record for each path in a location. The volume of a deleted PVC can have an older one.
func latestRecords(location string, all []maintenance.Record) []maintenance.Record {
	byPath := map[string]maintenance.Record{}
	for _, r := range all {
		if r.Location == location && r.Attempted.After(byPath[r.Path].Attempted) {
			byPath[r.Path] = r
		}
	}
	return slices.SortedFunc(maps.Values(byPath), func(a, b maintenance.Record) int { return strings.Compare(a.Path, b.Path) })
}

// summarizeMaintenance returns the total size, and the age of the oldest maintenance.
func summarizeMaintenance(records []maintenance.Record) (size, maintained string) {
	var bytes int64
	for _, r := range records {
		bytes += r.Bytes
	}
	if bytes == 0 {
		return "<unknown>", "never"
	}
	oldest := slices.MinFunc(records, func(a, b maintenance.Record) int { return a.Maintained.Compare(b.Maintained) }).Maintained
	if oldest.IsZero() {
		return output.BinarySize(bytes), "never"
	}
	return output.BinarySize(bytes), duration.HumanDuration(max(time.Since(oldest), 0)) + " ago"
}
