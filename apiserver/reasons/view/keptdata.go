package view

import (
	"slices"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/keptvolumes"
)

// LastDeletions returns the kept data that "troupe volume undelete" recovers by default in a namespace. It records no
// refusal. The caller must not modify the result.
func (v View) LastDeletions(namespace string) []keptvolumes.Volume {
	if !v.user.CanList(api.Claims, namespace) {
		return nil
	}
	type lastDeletionsKey struct{ namespace string }
	return Once(v, lastDeletionsKey{namespace}, func() []keptvolumes.Volume {
		admin := v.user.Unrestricted() && v.Purpose != Background // a notification can reach a tenant
		kept := keptvolumes.Find(v.snapshot, keptvolumes.Query{Namespace: namespace, Admin: admin, Now: v.Now})
		return slices.DeleteFunc(kept, func(k keptvolumes.Volume) bool { return !k.LastDeletion })
	})
}
