package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/sdk"
)

// disksTimeout bounds the wait for a node that does not respond.
const disksTimeout = 5 * time.Second

// nodeDisk is one copy of a volume's data. It is orphaned if no PersistentVolume refers to it.
type nodeDisk struct {
	id        string // NODE/ID
	claim     string // NAMESPACE/NAME
	usedByPod bool
}

// checkOrphanedData fails if a PVC would get a new volume although a node has its data, as after the restore of an older snapshot.
func (u *up) checkOrphanedData(ctx context.Context, namespaceIsNew bool) error {
	unbound := filter(ofKind(u.plan.Shared, kindPVC), func(claim *object) bool {
		live := u.existing[keyOf(claim)]
		return live == nil || decode[corev1.PersistentVolumeClaim](live).Spec.VolumeName == ""
	})
	if len(unbound) == 0 {
		return nil
	}
	orphans, err := u.orphanedDisks(ctx)
	if err != nil {
		return fmt.Errorf("look for orphaned data: %w", err)
	}
	var errs []error
	for _, claim := range unbound {
		for _, disk := range orphans {
			if disk.claim == u.namespace+"/"+claim.GetName() {
				errs = append(errs, u.orphanError(claim, disk, namespaceIsNew))
			}
		}
	}
	return errors.Join(errs...)
}

func (u *up) orphanError(claim *object, disk nodeDisk, namespaceIsNew bool) error {
	data := "its orphaned data"
	if !disk.usedByPod {
		data = "an orphaned copy, which may be old or incomplete"
	}
	lines := []string{fmt.Sprintf("%s would get a new volume, but disk %s has %s. To use that data, run:", keyOf(claim), disk.id, data)}
	if namespaceIsNew {
		lines = append(lines, "  troupe create namespace "+u.namespace)
	}
	lines = append(lines,
		fmt.Sprintf("  troupe -n %s volume adopt %s --disk %s", u.namespace, claim.GetName(), disk.id),
		"  "+u.labelCommand(claim),
		fmt.Sprintf(`To start empty, delete the data with "troupe volume rm-orphan %s", or choose another namespace with --namespace`, disk.id),
	)
	return errors.New(strings.Join(lines, "\n"))
}

// orphanedDisks returns those of all reachable nodes. Only an administrator can see any.
func (t *target) orphanedDisks(ctx context.Context) ([]nodeDisk, error) {
	if restricted, err := t.agent.Restricted(ctx); err != nil || restricted {
		return nil, err
	}
	disks, err := connection.FromAllNodes(ctx, t.client, t.ErrOut, "its orphaned data", func(c *sdk.Client, node string) (found []nodeDisk, _ error) {
		ctx, cancel := context.WithTimeout(ctx, disksTimeout)
		defer cancel()
		list, err := c.Disks(ctx)
		for _, d := range list {
			found = append(found, nodeDisk{id: node + "/" + d.Id, claim: d.Claim, usedByPod: d.Live})
		}
		return found, err
	})
	if err != nil {
		return nil, err
	}
	volumes, err := t.kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	referenced := sets.New[string]()
	for _, pv := range volumes.Items {
		status, _ := persistent.StatusOf(&pv) // empty for other provisioners' volumes
		for _, at := range status.Places() {
			referenced.Insert(at.Node + "/" + at.Disk)
		}
	}
	return slices.DeleteFunc(disks, func(d nodeDisk) bool { return referenced.Has(d.id) }), nil
}
