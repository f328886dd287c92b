package storage

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/kubernetes/pkg/apis/apps"
	"k8s.io/kubernetes/pkg/printers"

	"github.com/troupe-sh/troupe/api/sleep"
)

// sleepingRows corrects the "kubectl get" rows of sleeping workloads: those that are scaled to zero while idle.
// Their status still counts their pods.
type sleepingRows struct{ printers.TableGenerator }

// GenerateTable implements [printers.TableGenerator].
func (g sleepingRows) GenerateTable(obj runtime.Object, options printers.GenerateOptions) (*metav1.Table, error) {
	table, err := g.TableGenerator.GenerateTable(obj, options)
	if err != nil {
		return nil, err
	}
	for _, row := range table.Rows {
		switch o := row.Object.Object.(type) {
		case *apps.Deployment: // NAME, READY, UP-TO-DATE, AVAILABLE
			if sleep.Asleep(o) {
				row.Cells[1], row.Cells[2], row.Cells[3] = string(sleep.Sleeping), int64(0), int64(0)
			}
		case *apps.StatefulSet: // NAME, READY
			if sleep.Asleep(o) {
				row.Cells[1] = string(sleep.Sleeping)
			}
		case *apps.ReplicaSet: // NAME, DESIRED, CURRENT, READY
			if sleep.Asleep(o) && metav1.GetControllerOfNoCopy(o) != nil {
				row.Cells[2], row.Cells[3] = int64(0), int64(0)
			}
		}
	}
	return table, nil
}
