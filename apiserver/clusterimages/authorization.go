package clusterimages

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/troupe-sh/troupe/api/imagecatalog"
)

// Permissions tells which images a user can push. rights.Viewer implements it and documents the methods.
type Permissions interface {
	Unrestricted() bool
	Tenant() string
	CanPush(image string) bool
	RequirePush(image string) error
	RequireSomePush(context.Context) error
}

// scope selects cluster images. A push removes unused images as a side effect, and reuses stored
// layers. It does both only within the repositories that its user can push to.
type scope func(imagecatalog.Entry) bool

func requirePush(user Permissions, entries []imagecatalog.Entry) error {
	for _, e := range entries {
		if err := user.RequirePush(e.Name); err != nil {
			return err
		}
	}
	return nil
}

// idsOf returns the distinct IDs of the images in a scope.
func idsOf(c imagecatalog.Catalog, inScope scope) (ids []digest.Digest) {
	for _, e := range c.Images {
		if inScope(e) {
			ids = append(ids, e.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
