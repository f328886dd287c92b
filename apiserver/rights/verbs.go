package rights

import (
	"fmt"

	"github.com/troupe-sh/troupe/api"
)

// RequireVerb returns a gRPC error unless the user can apply verb to what key selects in a namespace.
func (v *Viewer) RequireVerb(verb string, key api.Key) error {
	if v.can(access{verb: verb, key: key}) {
		return nil
	}
	what := verb + " " + key.Resource
	if key.Name != "" {
		what += fmt.Sprintf(" %q", key.Name)
	}
	return v.Deny(fmt.Sprintf("%s in the namespace %q", what, key.Namespace))
}

// RequireExec returns a gRPC error unless the user can run commands in a pod.
func (v *Viewer) RequireExec(pod api.Key) error {
	if v.can(access{verb: "create", subresource: "exec", key: pod}) {
		return nil
	}
	return v.Deny(fmt.Sprintf("create pods/exec %q in the namespace %q", pod.Name, pod.Namespace))
}
