package main

import (
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// cloudNativePG returns the images of the operator in dir and of its database, with their bases.
// The operator runs PostgreSQL as user 26, which needs a name.
func cloudNativePG(dir string) []image {
	bases, _ := withBases(testImages, []string{"postgres"}) // the name exists
	manager := "operator/manager_" + arch
	return append(bases, image{
		name: "cloudnative-pg", tags: []string{"ghcr.io/cloudnative-pg/cloudnative-pg:1.30.2"},
		built: map[string]string{manager: filepath.Join(dir, "manager")}, links: map[string]string{"manager": manager},
		dirs: []string{"tmp"}, files: accounts,
		config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"/manager"}, User: "65532:65532"},
	}, image{
		name: "cloudnative-pg-postgres", tags: []string{"cloudnative-pg-postgres:15"}, base: "postgres",
		files:  map[string]string{"etc/passwd": accounts["etc/passwd"] + "postgres:x:26:26::/var/lib/postgresql:/bin/sh\n"},
		config: v1.Config{Env: []string{searchPath + ":/usr/local/pgsql/bin"}},
	})
}
