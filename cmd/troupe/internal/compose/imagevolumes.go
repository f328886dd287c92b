package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// Docker Compose passes an image's VOLUMEs on to a service's next container. This file gives each of them a PVC.
// Where that is impossible, the VOLUME is stored with the pod, and dataloss.go protects it.

// imageVolumeAnnotation of a PVC is the path of the VOLUME that it was created for.
const imageVolumeAnnotation = "compose.troupe.sh/image-volume"

// imageVolume is a VOLUME of a service's image that the file does not list.
type imageVolume struct {
	service *convert.Service
	path    string
	claim   *object
}

// planImageVolumes adds the PVCs of some of the plan's services.
func (u *up) planImageVolumes(ctx context.Context, services []convert.Service, namespaceIsNew bool) error {
	volumes, err := u.imageVolumesOf(services)
	if err != nil || len(volumes) == 0 {
		return err
	}
	var added []imageVolume
	for _, v := range volumes {
		live := u.existing[keyOf(v.claim)]
		if live == nil {
			added = append(added, v)
			continue
		}
		if err := setStorageRequest(v.claim, *storageRequest(live)); err != nil {
			return err
		}
		if err := u.checkObject(ctx, v.claim, namespaceIsNew); err != nil {
			return err
		}
	}
	obstacles, err := u.sizeImageVolumes(ctx, added, namespaceIsNew)
	if err != nil {
		return fmt.Errorf("choose PVCs for the images' VOLUMEs: %w", err)
	}
	for _, v := range volumes {
		if obstacle := obstacles[v]; obstacle != nil {
			u.warnOfPodVolume(v, obstacle)
			continue
		}
		if err := convert.MountImageVolume(v.service, templateOf(v.service.Workload), v.path); err != nil {
			return err
		}
		u.plan.Shared = append(u.plan.Shared, v.claim)
	}
	return u.checkOrphanedData(ctx, namespaceIsNew)
}

// imageVolumesOf returns the VOLUMEs whose services can use a PVC, and warns of the others.
func (u *up) imageVolumesOf(services []convert.Service) (volumes []imageVolume, err error) {
	for _, s := range services {
		if s.Workload.GetKind() == kindJob && !isExtended(s.Workload) {
			continue // a Job's data is never copied, so a warning would only make the user run it again
		}
		for _, path := range u.unlistedVolumes(s) {
			v := imageVolume{service: &s, path: path}
			if obstacle := u.checkCanUsePVC(s); obstacle != nil {
				u.warnOfPodVolume(v, obstacle)
				continue
			}
			if v.claim, err = convert.ImageVolumePVC(u.file, &s, path, u.claimObjectsOf(s), u.protections()); err != nil {
				return nil, err
			}
			setAnnotation(v.claim, originAnnotation, originOf(u.file))
			setAnnotation(v.claim, imageVolumeAnnotation, path)
			volumes = append(volumes, v)
		}
	}
	return volumes, nil
}

// unlistedVolumes returns the VOLUMEs that the planned service does not mount.
func (u *up) unlistedVolumes(s convert.Service) []string {
	image, known := u.images[s.Name]
	paths := image.volumes
	if !known {
		paths = u.previousVolumes(s)
	}
	return convert.UnmountedVolumes(templateOf(s.Workload).Spec.Containers[0], paths)
}

// previousVolumes returns the paths at which a service has anonymous volumes. After "down", only its PVCs show them.
func (u *up) previousVolumes(s convert.Service) (paths []string) {
	if live := u.existing[keyOf(s.Workload)]; live != nil {
		return slices.Sorted(maps.Keys(anonymousClaims(s.Name, live)))
	}
	for _, claim := range ofKind(u.owned, kindPVC) {
		path := claim.GetAnnotations()[imageVolumeAnnotation]
		if path != "" && claim.GetName() == convert.AnonymousPVCName(s.Name, path) {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	return paths
}

// anonymousClaims returns the PVCs of a workload's own anonymous volumes, listed or not, by mount path.
func anonymousClaims(service string, workload *object) map[string]string {
	claims := map[string]string{}
	for path, source := range sourcesByMountPath(workload) {
		if pvc := source.PersistentVolumeClaim; pvc != nil && pvc.ClaimName == convert.AnonymousPVCName(service, path) {
			claims[path] = pvc.ClaimName
		}
	}
	return claims
}

func (u *up) checkCanUsePVC(s convert.Service) error {
	config := u.file.Services[s.Name]
	switch {
	case config.GetScale() > 1:
		return errors.New("replicas do not share it; to share it, mount a named volume")
	case s.Workload.GetKind() == kindJob && convert.SharesPVCs(templateOf(s.Workload)):
		// A move of the shared PVCs would leave this one behind, because a finished pod does not connect them.
		return errors.New("to keep it, add the path to the service's volumes")
	case !isExtended(s.Workload):
		return fmt.Errorf(`its next update moves it into a PVC, as does "troupe compose up --force-recreate %s"`, s.Name)
	}
	return nil
}

func (u *up) warnOfPodVolume(v imageVolume, obstacle error) {
	u.warn("service %q has no PVC for its image's VOLUME %q, so that data is deleted with the pod: %v", v.service.Name, v.path, obstacle)
}

// claimObjectsOf returns a service's planned and external PVCs.
func (u *up) claimObjectsOf(s convert.Service) (claims []*object) {
	planned := indexByKey(u.plan.Shared)
	for _, name := range claimsOf(templateOf(s.Workload).Spec) {
		if claim := cmp.Or(planned[key{kindPVC, name}], u.existing[key{kindPVC, name}]); claim != nil {
			claims = append(claims, claim)
		}
	}
	return claims
}

// warnOfUnmountedData names the PVCs that removed or renamed services leave unused, and the anonymous volumes that
// the update takes from the other services.
func (u *up) warnOfUnmountedData() {
	var mounted []string
	for _, s := range u.plan.Services {
		mounted = append(mounted, claimsOf(templateOf(s.Workload).Spec)...)
	}
	for _, removed := range ofKind(u.obsolete, kindDeployment, kindJob) {
		sources := sourcesByMountPath(removed)
		for _, path := range slices.Sorted(maps.Keys(sources)) {
			if pvc := sources[path].PersistentVolumeClaim; pvc != nil && !slices.Contains(mounted, pvc.ClaimName) {
				u.warn(`service %q is removed, and its data at %s stays in PVC %s: to use it in a renamed service, mount it as a volume with "external: true" and "name: %[3]s"`,
					removed.GetName(), path, pvc.ClaimName)
			}
		}
	}
	for _, s := range u.plan.Services {
		live := u.existing[keyOf(s.Workload)]
		if live == nil {
			continue
		}
		before, after := anonymousClaims(s.Name, live), anonymousClaims(s.Name, s.Workload)
		for _, path := range slices.Sorted(maps.Keys(before)) {
			if after[path] == "" {
				u.warn(`service %q no longer uses its data at %s, which stays in PVC %s: "troupe volume export" reads it`, s.Name, path, before[path])
			}
		}
	}
}
