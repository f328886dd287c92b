package gatewayapi

import (
	"cmp"
	"encoding/json"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api"
)

// ListenersOf returns the listeners of a Gateway, and nil for another or an undecodable object.
func ListenersOf(o *api.Custom) []Listener {
	if o.Resource != Gateways {
		return nil
	}
	data, err := json.Marshal(o.Object["spec"])
	if err != nil {
		return nil
	}
	var spec GatewaySpec
	if err := json.Unmarshal(data, &spec); err != nil {
		return nil
	}
	return spec.Listeners
}

// AutomaticSecret returns the Secret that automatic HTTPS may create for a listener of a Gateway
// in namespace. A ReferenceGrant permits only reading, so the Secret must be in that namespace.
func (l Listener) AutomaticSecret(namespace string) (key api.Key, ok bool) {
	if l.Protocol != "HTTPS" || len(l.TLS.CertificateRefs) != 1 {
		return key, false
	}
	key, ok = l.TLS.CertificateRefs[0].Secret(namespace)
	return key, ok && key.Namespace == namespace
}

// Secret returns the key of the Secret that a certificateRef in namespace names. It returns false
// for another kind, and for a name that no Secret can have.
func (r Reference) Secret(namespace string) (api.Key, bool) {
	return api.Key{Resource: api.Secrets, Namespace: cmp.Or(r.Namespace, namespace), Name: r.Name},
		r.Is("", "Secret") && len(validation.IsDNS1123Subdomain(r.Name)) == 0
}
