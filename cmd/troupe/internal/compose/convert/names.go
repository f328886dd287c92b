package convert

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api/composelabels"
)

// The labels that mark a project's objects and pods.
const (
	ManagedByLabel = composelabels.ManagedBy
	ManagedBy      = composelabels.Manager
	ProjectLabel   = composelabels.Project
	ServiceLabel   = composelabels.Service // not on PVCs, which services can share
)

// ChecksumAnnotation of a Job is a hash of its immutable spec. In a pod template, it is a hash of the service's
// Secrets, so that a change of those replaces the pods.
const ChecksumAnnotation = "compose.troupe.sh/checksum"

// DirectoryAnnotation of a PVC is the copied directory that it replaces, with slashes. It can be relative to the project.
const DirectoryAnnotation = "compose.troupe.sh/directory"

// maxName leaves space in a label of 63 characters for this package's prefixes and suffixes.
const maxName = 47

var invalidInName = regexp.MustCompile(`[^a-z0-9-]+`)

// Name returns the DNS label for the name of a project, service or volume. Its results must never change,
// because they identify users' PVCs.
func Name(composeName string) string {
	if name := sanitize(composeName); name != "" && len(name) <= maxName {
		return name
	}
	return uniqueName(composeName)
}

// uniqueName is like [Name], but ends in a hash, so that similar texts get different names.
func uniqueName(text string) string {
	suffix := "-" + checksum(text)[:6]
	name := sanitize(text)
	return sanitize(name[:min(len(name), maxName-len(suffix))] + suffix)
}

func sanitize(text string) string {
	return strings.Trim(invalidInName.ReplaceAllString(strings.ToLower(text), "-"), "-")
}

// ProjectID returns the value of [ProjectLabel]. Unlike [Name], it differs for "my_app" and "my-app".
func ProjectID(projectName string) string {
	if len(validation.IsValidLabelValue(projectName)) == 0 {
		return projectName
	}
	return uniqueName(projectName)
}

// Selector returns the label selector for all objects and pods of a project.
func Selector(projectName string) string {
	return ManagedByLabel + "=" + ManagedBy + "," + ProjectLabel + "=" + ProjectID(projectName)
}

func (c *converter) projectLabels() map[string]string {
	return map[string]string{ManagedByLabel: ManagedBy, ProjectLabel: c.plan.Project}
}

func (s *service) serviceLabels() map[string]string {
	labels := s.projectLabels()
	labels[ServiceLabel] = s.name
	return labels
}

func checksum(values ...any) string {
	data, _ := json.Marshal(values) // strings and API types always have an encoding
	return fmt.Sprintf("%.12x", sha256.Sum256(data))
}
