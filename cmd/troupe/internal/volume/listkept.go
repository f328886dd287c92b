package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/api/persistent"
)

// terminating is the STATUS of a PVC or of kept data whose deletion is pending.
const terminating = "Terminating"

// describeKeptData adds to the rows of kept volumes, by name, when and why they were kept.
func (v *volumes) describeKeptData(ctx context.Context, rows map[string]volumeRow) error {
	kept, err := v.client.KeptData(ctx, v.namespace)
	if errors.Is(err, errors.ErrUnsupported) { // the list must work during an upgrade
		return nil
	}
	for _, data := range kept {
		if r, ok := rows[data.Volume]; ok {
			r.KeptSince, r.KeptReason, r.EarlierNamespace = data.Since.AsTime(), persistent.KeptReason(data.Reason), data.EarlierNamespace
			rows[data.Volume] = r
		}
	}
	return err
}

// showPendingDeletion marks the row of a deleted PVC that still exists. builtIn is set if its volume is Troupe's.
func (r *volumeRow) showPendingDeletion(pvc *corev1.PersistentVolumeClaim, builtIn bool) {
	if pvc.DeletionTimestamp == nil {
		return
	}
	r.Status = terminating
	if builtIn {
		r.Warning = fmt.Sprintf("it is deleted as soon as no pod uses it: %q calls that off", persistent.UndeleteCommand(pvc.Namespace, pvc.Name))
	}
}

// keptCells returns the columns KEPT and REASON.
func (r volumeRow) keptCells() []string {
	switch {
	case r.KeptReason == "":
		return []string{"-", "-"}
	case r.EarlierNamespace:
		return []string{formatAge(r.KeptSince), string(r.KeptReason) + " (earlier namespace)"}
	}
	return []string{formatAge(r.KeptSince), string(r.KeptReason)}
}

// withoutOldConfiguration omits the old copies of configuration from rows, and returns a note about them, or "".
func withoutOldConfiguration(rows []volumeRow) (shown []volumeRow, note string) {
	shown = slices.DeleteFunc(slices.Clone(rows), func(r volumeRow) bool { return r.KeptReason == persistent.OldConfiguration })
	if omitted := len(rows) - len(shown); omitted > 0 {
		note = fmt.Sprintf("Old copies of configuration not shown: %d; --all lists them.\n", omitted)
	}
	return shown, note
}

func formatAge(t time.Time) string { return duration.HumanDuration(max(time.Since(t), 0)) + " ago" }
