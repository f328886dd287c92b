package convert

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/persistent"
)

// pvc is a PersistentVolumeClaim of the project.
type pvc struct {
	reporter
	storage   map[string]string // by key of x-troupe
	directory string            // see [DirectoryAnnotation]
	chosen    bool              // see [ChosenAnnotation]
	volumeKey string            // see [VolumeAnnotation]
}

// usePVC adds a PVC to the project. A volume's own settings take precedence over the service's.
func (s *service) usePVC(report reporter, name string, own settings) corev1.VolumeSource {
	report.reserve("name", fmt.Sprintf("the PVC %q", name), "rename one of them")
	if s.pvcs[name] == nil {
		s.pvcs[name] = &pvc{reporter: report, storage: map[string]string{}}
	}
	storage := s.pvcs[name].storage
	for _, key := range storageKeys {
		value := cmp.Or(own.storage[key], s.extension.storage[key], storage[key])
		if storage[key] != "" && storage[key] != value {
			s.failf("x-troupe."+key, "another service sets %q for the PVC %q; use one value, or set it on the volume", storage[key], name)
		}
		storage[key] = value
	}
	s.pvcNames.Insert(name)
	return pvcSource(name)
}

func pvcSource(name string) corev1.VolumeSource {
	return corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
}

// pvcSetting returns the effective value of a storage key for a PVC.
func (c *converter) pvcSetting(name, key string) string {
	return cmp.Or(c.declaredSetting(name, key), c.keptSetting(name, key))
}

// declaredSetting returns the files' value of a storage key for a PVC, or else for the project.
func (c *converter) declaredSetting(name, key string) string {
	own := c.pvcs[name].storage
	if key == "failover" && own["standby"] == "never" { // this also exempts the PVC from the project's failover
		return own[key]
	}
	return cmp.Or(own[key], c.storage.storage[key])
}

func isScheduled(schedule string) bool { return schedule != "" && schedule != "never" }

// expectsCopies reports whether the user has asked for backups or standby copies that would include a mount's data.
func (s *service) expectsCopies(m mount) bool {
	scheduled := func(key string) bool { return isScheduled(cmp.Or(s.extension.storage[key], s.storage.storage[key])) }
	return !m.ReadOnly && (scheduled("backup") || scheduled("standby"))
}

func (c *converter) addPVCs() {
	for _, name := range sortedKeys(c.pvcs) {
		annotations := map[string]string{}
		if c.pvcSetting(name, "thin") == "true" {
			annotations[dockercompat.ThinAnnotation] = "true"
			annotations[persistent.ChosenThinAnnotation] = "true"
		}
		if c.pvcSetting(name, "size") == "" { // a plain directory, for which nothing is reserved
			annotations[dockercompat.ThinAnnotation] = "true"
			annotations[persistent.DefaultSizeAnnotation] = persistent.DefaultSize
		}
		if directory := c.pvcs[name].directory; directory != "" {
			annotations[DirectoryAnnotation] = directory
		}
		if c.pvcs[name].chosen {
			annotations[ChosenAnnotation] = "true"
		}
		if key := c.pvcs[name].volumeKey; key != "" && Name(key) != name {
			annotations[VolumeAnnotation] = key
		}
		maps.Copy(annotations, c.protectionAnnotations(name))
		if isScheduled(c.pvcSetting(name, "failover")) && !isScheduled(c.pvcSetting(name, "standby")) {
			c.pvcs[name].failf("x-troupe.failover", `needs a standby copy; add standby: "@every 1m"`)
		}
		size, _ := resource.ParseQuantity(cmp.Or(c.pvcSetting(name, "size"), persistent.DefaultSize)) // readSettings has checked it
		c.pvcs[name].addSharedObject("v1", "PersistentVolumeClaim", &corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: c.projectLabels(), Annotations: annotations},
			Spec: corev1.PersistentVolumeClaimSpec{
				AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
				Resources:   corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: size}},
			},
		})
	}
	c.checkUnusedVolumes()
}

// checkUnusedVolumes finds a misspelled volume in an override file, which would leave the real one without backups.
func (c *converter) checkUnusedVolumes() {
	for _, name := range sortedKeys(c.project.Volumes) {
		mountsIt := func(config types.ServiceConfig) bool {
			return slices.ContainsFunc(config.Volumes, func(v types.ServiceVolumeConfig) bool { return v.Source == name })
		}
		if c.project.Volumes[name].Extensions[extensionKey] != nil && !c.anyService(mountsIt) {
			c.about("volume", name).failf(extensionKey, "no service mounts this volume; correct its name, or remove it")
		}
	}
}
