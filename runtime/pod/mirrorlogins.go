package pod

import (
	"context"

	"github.com/troupe-sh/troupe/runtime/container"
)

// MirrorLogin returns the most specific entry for a repository on a mirror, given as HOST/PATH.
// Without one, it returns the zero Auth.
func (k *Keyring) MirrorLogin(repository string) container.Auth {
	if k == nil {
		return container.Auth{}
	}
	found, ok := k.mirrors.Lookup(repository)
	if !ok {
		return container.Auth{}
	}
	return container.Auth{Username: found[0].Username, Password: found[0].Password}
}

// MirrorDeniedError marks the error of a pull during which a mirror refused access.
type MirrorDeniedError struct{ Err error }

// Error implements error.
func (e MirrorDeniedError) Error() string { return e.Err.Error() }

// Unwrap returns the pull's error.
func (e MirrorDeniedError) Unwrap() error { return e.Err }

type mirrorLoginsKey struct{}

// WithMirrorLogins returns a context whose pulls send their credentials only to the image's registry.
// Each mirror gets its own entry in keys.
func WithMirrorLogins(ctx context.Context, keys *Keyring) context.Context {
	return context.WithValue(ctx, mirrorLoginsKey{}, keys)
}

// MirrorLogins returns the Keyring of [WithMirrorLogins], and whether that was called.
func MirrorLogins(ctx context.Context) (*Keyring, bool) {
	keys, ok := ctx.Value(mirrorLoginsKey{}).(*Keyring)
	return keys, ok
}
