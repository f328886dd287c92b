package compose

import (
	"encoding/json"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/podimage"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// A pod template names its image as NAME:TAG@DIGEST, so that every later pod runs the image that "up" chose.

// imageAnnotation of a pod template is its [imagePin] in JSON.
const imageAnnotation = "compose.troupe.sh/image"

// imagePin is the image that a name in the file referred to.
type imagePin struct {
	Name string `json:"name"`
	podimage.Image
}

// pinOf returns the pin in a pod's annotations, which is empty if there is none.
func pinOf(annotations map[string]string) (pin imagePin) {
	_ = json.Unmarshal([]byte(annotations[imageAnnotation]), &pin) // "up" replaces an invalid value
	return pin
}

// imageNameOf returns a container's image as the file has it.
func imageNameOf(annotations map[string]string, c corev1.Container) string {
	if pin := pinOf(annotations); c.Image == pin.Name+"@"+pin.Digest {
		return pin.Name
	}
	return c.Image
}

func plannedImage(s convert.Service) string {
	template := templateOf(s.Workload)
	return imageNameOf(template.Annotations, template.Spec.Containers[0])
}

// livePin returns the pin of a deployed service, or nil if it has none for the file's image.
func (t *target) livePin(s convert.Service) *imagePin {
	if live := t.existing[keyOf(s.Workload)]; live != nil {
		if pin := pinOf(templateOf(live).Annotations); pin.Name == plannedImage(s) {
			return &pin
		}
	}
	return nil
}

// latestPinned returns the newest image that any of the project's services has under a name, or nil.
func (t *target) latestPinned(name string) (latest *podimage.Image) {
	for _, workload := range ofKind(t.owned, kindDeployment, kindJob) {
		pin := pinOf(templateOf(workload).Annotations)
		if pin.Name == name && (latest == nil || pin.Tagged.After(latest.Tagged)) {
			latest = &pin.Image
		}
	}
	return latest
}

// keptRevisions limits the old ReplicaSets of a service with a pushed image. Each keeps its image on every server.
const keptRevisions int64 = 2

// pinImage writes a service's entry in [up.images], if it has one, to its workload.
func (u *up) pinImage(s *convert.Service) error {
	image, resolved := u.images[s.Name]
	if !resolved {
		return nil
	}
	pin := image.pin
	containers, _, _ := unstructured.NestedFieldNoCopy(s.Workload.Object, "spec", "template", "spec", "containers")
	container := containers.([]any)[0].(map[string]any)
	if pin.Digest != "" {
		container["image"] = pin.Name + "@" + pin.Digest
	}
	if container["imagePullPolicy"] == string(corev1.PullAlways) { // "up" has pulled; a later pod needs no registry
		container["imagePullPolicy"] = string(corev1.PullIfNotPresent)
	}
	if len(pin.ArchDigests) > 0 {
		var entries []string
		for architecture, digest := range pin.ArchDigests {
			entries = append(entries, architecture+"="+pin.Name+"@"+digest)
		}
		slices.Sort(entries)
		if err := setPodAnnotation(s.Workload, dockercompat.ImageDigestsAnnotation, strings.Join(entries, ",")); err != nil {
			return err
		}
	}
	if pin.Imported && s.Workload.GetKind() == kindDeployment {
		if err := unstructured.SetNestedField(s.Workload.Object, keptRevisions, "spec", "revisionHistoryLimit"); err != nil {
			return err
		}
	}
	encoded, err := json.Marshal(pin)
	if err != nil {
		return err
	}
	return setPodAnnotation(s.Workload, imageAnnotation, string(encoded))
}
