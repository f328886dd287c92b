package ingressnet

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
)

// StandardAnnotation of [StandardHolder] makes the ingress match Traefik and ingress-nginx where earlier releases
// did not: in the address that an ipAllowList checks, the address that a backend on the proxy's host sees, and the
// headers for an authentication server. Only a new cluster gets it, because each can change who is admitted.
const StandardAnnotation = "troupe.sh/standard-ingress"

// StandardHolder has [StandardAnnotation]. Every node's replica includes it.
var StandardHolder = api.Key{Resource: "namespaces", Name: metav1.NamespaceSystem}

// IsStandard reports whether holder, which may be nil, has [StandardAnnotation] turned on.
func IsStandard(holder api.Object) bool {
	return holder != nil && holder.GetAnnotations()[StandardAnnotation] == "true"
}
