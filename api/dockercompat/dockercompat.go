// Package dockercompat defines the annotations that make pods, Services and PVCs behave as in Docker, where
// Kubernetes has no field for that. "troupe compose" sets them.
package dockercompat

import (
	"regexp"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api/persistent"
)

// The annotations. Lists are separated by commas.
const (
	// FillAnnotation of a pod lists the PVC volumes that, while empty, get the image's files at their mount path.
	FillAnnotation = "troupe.sh/fill-from-image"
	// HealthcheckAnnotation of a pod lists the containers whose default readiness probe is their image's HEALTHCHECK.
	HealthcheckAnnotation = "troupe.sh/image-healthcheck"
	// KeepVolumesAnnotation of a pod lists the containers whose image's VOLUMEs outlast their restarts.
	KeepVolumesAnnotation = "troupe.sh/keep-volumes"
	// UserAnnotation of a pod lists CONTAINER=USER[:GROUP], which replaces the USER of that container's image.
	UserAnnotation = "troupe.sh/run-as"
	// AliasesAnnotation of a Service lists its further DNS names in its namespace.
	AliasesAnnotation = "troupe.sh/dns-aliases"
	// ThinAnnotation of a new PVC is the default for its StorageClass's parameter "thin".
	ThinAnnotation = persistent.ThinAnnotation
)

const (
	// MaxAliases is the limit for one Service.
	MaxAliases = 32
	// MaxAliasLength leaves space for the namespace and the cluster domain in a DNS name.
	MaxAliasLength = 128
)

// The node reports an Event for each VOLUME that only [KeepVolumesAnnotation] keeps.
const (
	// UnmountedVolumeReason is the Event's reason.
	UnmountedVolumeReason = "VolumeNotPersistent"
	// UnmountedVolumePrefix precedes the path in its message.
	UnmountedVolumePrefix = "A VOLUME of the image is deleted with the pod: to keep its data, mount a PVC at "
)

var aliasPattern = regexp.MustCompile(`^[\w-]+(\.[\w-]+)*$`)

// ValidAlias reports whether name can be listed in [AliasesAnnotation].
func ValidAlias(name string) bool {
	tooLong := func(label string) bool { return len(label) > 63 }
	return len(name) <= MaxAliasLength && aliasPattern.MatchString(name) && !slices.ContainsFunc(strings.Split(name, "."), tooLong)
}

// Aliases returns a Service's aliases in lower case. It omits those that the API rejects, which an older server
// may have stored.
func Aliases(annotations map[string]string) []string {
	names := Split(strings.ToLower(annotations[AliasesAnnotation]))
	return slices.DeleteFunc(names[:min(len(names), MaxAliases)], func(name string) bool { return !ValidAlias(name) })
}

// Fills reports whether a pod's [FillAnnotation] lists a volume.
func Fills(annotations map[string]string, volume string) bool {
	return slices.Contains(Split(annotations[FillAnnotation]), volume)
}

// UsesHealthcheck reports whether a pod's [HealthcheckAnnotation] lists a container.
func UsesHealthcheck(annotations map[string]string, container string) bool {
	return slices.Contains(Split(annotations[HealthcheckAnnotation]), container)
}

// KeepsVolumes reports whether a pod's [KeepVolumesAnnotation] lists a container.
func KeepsVolumes(annotations map[string]string, container string) bool {
	return slices.Contains(Split(annotations[KeepVolumesAnnotation]), container)
}

// User returns a container's USER[:GROUP] from a pod's [UserAnnotation], or "".
func User(annotations map[string]string, container string) string {
	for _, entry := range Split(annotations[UserAnnotation]) {
		if user, ok := strings.CutPrefix(entry, container+"="); ok {
			return user
		}
	}
	return ""
}

// Split returns the entries of an annotation's list.
func Split(list string) (entries []string) {
	for entry := range strings.SplitSeq(list, ",") {
		if entry = strings.TrimSpace(entry); entry != "" {
			entries = append(entries, entry)
		}
	}
	return entries
}
