// Package dnsport records at which port a CNI plugin's egress policies see cluster DNS by default.
package dnsport

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
)

// Annotation of [Holder] is the default of --cni-standard-dns-port. A new cluster gets it, and an older one does not,
// because its policies may allow only port 7453. A restore takes it from the snapshot, together with those policies.
const Annotation = "troupe.sh/standard-dns-port"

// Holder has [Annotation]. Every node's replica includes it.
var Holder = api.Key{Resource: "namespaces", Name: metav1.NamespaceSystem}

// IsStandard reports whether holder selects port 53.
func IsStandard(holder api.Object) bool { return holder.GetAnnotations()[Annotation] == "true" }
