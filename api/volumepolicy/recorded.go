package volumepolicy

import (
	"strings"

	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/persistent"
)

// maxRecordedLength bounds the annotations that a user can make a volume's status hold, apart from its options.
const maxRecordedLength = 16 << 10

// RecordedAnnotations returns the annotations that an undeleted PVC gets back: its options, and those by which
// Compose and Helm recognize it.
func RecordedAnnotations(annotations map[string]string) map[string]string {
	recorded, length := OptionsIn(annotations), 0
	for name, value := range annotations {
		if name == persistent.ThinAnnotation || strings.HasPrefix(name, composelabels.AnnotationPrefix) || strings.HasPrefix(name, "meta.helm.sh/") {
			recorded[name] = value
			length += len(name) + len(value)
		}
	}
	if length > maxRecordedLength {
		return OptionsIn(annotations)
	}
	return recorded
}
