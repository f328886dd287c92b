package convert

import (
	"bytes"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/troupe-sh/troupe/api/volumepolicy"
)

// Backups, standby copies and failover are usually set in an override file, which a fresh checkout or -f omits. A PVC
// therefore keeps them until a file says "never".

// FailoverAnnotation of a PVC holds x-troupe.failover. It has no value for "never".
const FailoverAnnotation = "troupe.sh/failover-after"

// Protection holds the values of x-troupe.backup, standby and failover that a PVC has from earlier runs, by key.
type Protection map[string]string

// ProtectionOf omits the annotations that a user has set directly, which no run changes.
func ProtectionOf(claim *unstructured.Unstructured) Protection {
	p := Protection{}
	for key, annotation := range storageAnnotations {
		isApplied := slices.ContainsFunc(claim.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool {
			return e.Manager == ManagedBy && e.FieldsV1 != nil && bytes.Contains(e.FieldsV1.GetRawBytes(), []byte(`"f:`+annotation+`"`))
		})
		if value := claim.GetAnnotations()[annotation]; isApplied && isScheduled(value) {
			p[key] = value
		}
	}
	return p
}

// FailsOver reports whether p includes automatic failover.
func (p Protection) FailsOver() bool { return p["failover"] != "" }

// keptSetting returns the value that a PVC keeps for a key that the files do not set.
func (c *converter) keptSetting(name, key string) string {
	if key == "failover" && c.declaredSetting(name, "standby") == volumepolicy.Never {
		return ""
	}
	return c.options.Protections[name][key]
}

// protectionAnnotations returns a PVC's annotations for backups, standby copies and failover.
func (c *converter) protectionAnnotations(name string) map[string]string {
	annotations := map[string]string{}
	for _, key := range sortedKeys(storageAnnotations) {
		value := c.pvcSetting(name, key)
		if value == "" || key == "failover" && value == volumepolicy.Never {
			continue
		}
		annotations[storageAnnotations[key]] = value
		if c.declaredSetting(name, key) == "" {
			c.pvcs[name].warnf("x-troupe."+key, "is not set in these files, so the PVC %q keeps %q; to end that, set it to never", name, value)
		}
	}
	return annotations
}
