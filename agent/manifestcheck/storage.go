package manifestcheck

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/api/migration"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// sumStorage adds the requests of the claims that need a new volume to the report, by class and as a note.
func (c *cluster) sumStorage(claims []*claim, report *checkreport.Report) {
	byClass := map[string]checkreport.Storage{}
	var total, largest resource.Quantity
	var largestName string
	for _, pvc := range claims {
		class, request := storagehelpers.GetPersistentVolumeClaimClass(pvc.PersistentVolumeClaim), *pvc.Spec.Resources.Requests.Storage()
		if keepsVolume := pvc.volume != nil && !migration.IsLocalPath(pvc.volume); keepsVolume || class == "" {
			continue
		}
		sum := byClass[class]
		sum.Class = class
		sum.Claims++
		sum.Requests.Add(request)
		if c.reservesSpace(pvc, class) {
			sum.Reserved.Add(request)
		}
		byClass[class] = sum
		total.Add(request)
		if request.Cmp(largest) > 0 {
			largest, largestName = request, pvc.Namespace+"/"+pvc.Name
		}
	}
	var parts []string
	for _, class := range slices.Sorted(maps.Keys(byClass)) {
		report.Storage = append(report.Storage, byClass[class])
		parts = append(parts, fmt.Sprintf("%s of the class %s (%s)", roundedSize(byClass[class].Requests), class, c.describeSpace(byClass[class])))
	}
	if len(parts) > 0 {
		report.Notes = append(report.Notes, fmt.Sprintf("the PVCs request %s: %s; the largest is %s with %s", roundedSize(total), strings.Join(parts, ", "), largestName, &largest))
	}
}

func (c *cluster) storageClass(name string) (*storagev1.StorageClass, bool) {
	class := journal.MustGet[*storagev1.StorageClass](c.agent.Replica(), "", name)
	return class, class != nil
}

// reservesSpace reports whether pvc gets a built-in volume that is not thin.
func (c *cluster) reservesSpace(pvc *claim, className string) bool {
	class, ok := c.storageClass(className)
	if !ok || class.Provisioner != persistent.Provisioner {
		return false
	}
	options, _ := volumepolicy.OptionsOf(persistent.ParametersFor(pvc.PersistentVolumeClaim, class), nil) // the API has validated the parameters
	return !options.Thin
}

// describeSpace says where the space for the PVCs of one class comes from.
func (c *cluster) describeSpace(sum checkreport.Storage) string {
	switch class, ok := c.storageClass(sum.Class); {
	case !ok:
		return "not in the input"
	case class.Provisioner != persistent.Provisioner:
		return "needs " + class.Provisioner
	case sum.Reserved.IsZero():
		return "thin"
	case sum.Reserved.Equal(sum.Requests):
		return "reserved on the nodes' disks"
	}
	return roundedSize(sum.Reserved) + " reserved on the nodes' disks, the rest thin"
}

// roundedSize formats a sum, whose exact form is a long number if its terms have different units.
func roundedSize(q resource.Quantity) string {
	size, unit := q.AsApproximateFloat64()/(1<<20), "Mi"
	if size >= 1024 {
		size, unit = size/1024, "Gi"
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", size), ".0") + unit
}
