// Package kubeversion determines the Kubernetes version as which a cluster behaves.
//
// A new cluster behaves as [Latest]. An upgraded cluster emulates its previous version, so that it stores
// nothing that the previous release would lose, until an administrator confirms the upgrade. The
// confirmation adds [Minor.Feature] to the features that the cluster requires of every agent.
package kubeversion

import (
	"fmt"
	"slices"
	"strings"
)

// Minor is a minor version of Kubernetes 1.
type Minor uint

const (
	// Oldest is the version of a cluster that requires no version's feature. Never raise it: that would change
	// the version of such clusters without a confirmation.
	Oldest Minor = 36
	// Latest is the version of the linked Kubernetes libraries.
	Latest Minor = 37
)

// Annotation of a server's Node is the version as which its running agent behaves, such as "1.36".
const Annotation = "troupe.sh/kubernetes-version"

// String returns the version in the form "1.37".
func (m Minor) String() string { return fmt.Sprintf("1.%d", m) }

// Feature returns the name of the cluster feature that stands for m.
func (m Minor) Feature() string { return fmt.Sprintf("Troupe/kubernetes1%d", m) }

// Required returns the version of a cluster or data directory that requires the named features.
func Required(features []string) Minor {
	for m := Latest; m > Oldest; m-- {
		if slices.Contains(features, m.Feature()) {
			return m
		}
	}
	return Oldest
}

// Parse returns the minor version of text such as "1.36" or "v1.36.8+troupe". It returns false for other text.
func Parse(text string) (m Minor, ok bool) {
	_, err := fmt.Sscanf(strings.TrimPrefix(text, "v"), "1.%d", &m)
	return m, err == nil
}

// Precedes reports whether text, in a form that [Parse] accepts, is a version before m.
func Precedes(text string, m Minor) bool {
	parsed, ok := Parse(text)
	return ok && parsed < m
}
