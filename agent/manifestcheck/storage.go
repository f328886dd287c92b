package manifestcheck

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/api/migration"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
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
		byClass[class] = sum
		total.Add(request)
		if request.Cmp(largest) > 0 {
			largest, largestName = request, pvc.Namespace+"/"+pvc.Name
		}
	}
	var parts []string
	for _, class := range slices.Sorted(maps.Keys(byClass)) {
		report.Storage = append(report.Storage, byClass[class])
		parts = append(parts, fmt.Sprintf("%s of the class %s (%s)", roundedSize(byClass[class].Requests), class, c.describeClass(class)))
	}
	if len(parts) > 0 {
		report.Notes = append(report.Notes, fmt.Sprintf("the PVCs request %s: %s; the largest is %s with %s", roundedSize(total), strings.Join(parts, ", "), largestName, &largest))
	}
}

// describeClass says where the space of a StorageClass comes from.
func (c *cluster) describeClass(name string) string {
	class, ok := c.get(api.Key{Resource: api.StorageClasses, Name: name}).(*storagev1.StorageClass)
	if !ok {
		return "not in the input"
	}
	if class.Provisioner != persistent.Provisioner {
		return "needs " + class.Provisioner
	}
	if options, _ := volumepolicy.OptionsOf(class.Parameters, nil); options.Thin { // the API has validated the parameters
		return "thin"
	}
	return "reserved on the nodes' disks"
}

// roundedSize formats a sum, whose exact form is a long number if its terms have different units.
func roundedSize(q resource.Quantity) string {
	size, unit := q.AsApproximateFloat64()/(1<<20), "Mi"
	if size >= 1024 {
		size, unit = size/1024, "Gi"
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", size), ".0") + unit
}
