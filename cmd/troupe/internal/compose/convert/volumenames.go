package convert

import (
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/composelabels"
)

// VolumeAnnotation of a PVC is its volume's key in the file, if the volume's "name" gives the PVC another name.
const VolumeAnnotation = "compose.troupe.sh/volume"

// HasAlias reports whether a project's PVC is known by name although that does not translate to its own name: name
// is the key of a volume that sets "name", or Docker's PROJECT_KEY.
func HasAlias(claim metav1.Object, name string) bool {
	if !composelabels.IsManaged(claim) {
		return false
	}
	if key, ok := claim.GetAnnotations()[VolumeAnnotation]; ok && key == name {
		return true
	}
	key, isScoped := strings.CutPrefix(name, claim.GetLabels()[ProjectLabel]+"_")
	return isScoped && Name(key) == claim.GetName()
}
