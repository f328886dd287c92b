package policyset

import (
	"fmt"
	"strings"
	"unicode"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api"
)

// ExemptAnnotation of [ExemptHolder] lists the namespaces whose pods can send from any address.
const ExemptAnnotation = "troupe.sh/source-check-exempt"

// ExemptHolder has [ExemptAnnotation]. The exempt namespace itself would not do: a Role can let its owner edit it.
var ExemptHolder = api.Key{Resource: "namespaces", Name: metav1.NamespaceSystem}

// ExemptWarning describes the first entry of holder's [ExemptAnnotation] that cannot name a namespace, or returns "".
func ExemptWarning(holder api.Object) string {
	for _, name := range ExemptNamespaces(holder) {
		if len(validation.IsDNS1123Label(name)) > 0 {
			return fmt.Sprintf("%.64q in the annotation %s has no effect: list namespace names, separated by commas", name, ExemptAnnotation)
		}
	}
	return ""
}

// ExemptNamespaces reads [ExemptAnnotation]. holder can be nil.
func ExemptNamespaces(holder api.Object) []string {
	if holder == nil {
		return nil
	}
	return strings.FieldsFunc(holder.GetAnnotations()[ExemptAnnotation], func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}
