package main

import (
	"os"
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// packagedAddOns are the images of test/long/programs whose programs come from Debian and conda-forge.
// Traefik and Argo CD are left out if dir lacks them.
func packagedAddOns(dir string) []image {
	libraries := map[string]string{"lib": "usr/lib", "lib64": "usr/lib64"}
	all := []image{{
		name: "rsyslog", tags: []string{"rsyslog:8"}, busybox: true, packages: []string{"rsyslog", "rsyslog-kubernetes"},
		dirs: []string{"tmp"}, links: libraries, files: accounts,
		config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"rsyslogd", "-n", "-iNONE"}},
	}, {
		name: "git-http", tags: []string{"git-http:1"}, busybox: true, packages: []string{"git"},
		dirs: []string{"tmp"}, links: libraries,
		files:  with(accounts, "www/cgi-bin/git", "#!/bin/sh\nGIT_PROJECT_ROOT=/tmp GIT_HTTP_EXPORT_ALL=1 exec git http-backend\n"),
		config: v1.Config{Env: []string{searchPath}},
	}}
	traefik := filepath.Join(dir, "traefik")
	if _, err := os.Stat(traefik); err == nil {
		all = append(all, image{
			name: "traefik", tags: []string{"traefik:v3.7.1"},
			packages: []string{"dash"}, links: libraries, // for the dynamic loader
			built: map[string]string{"usr/local/bin/traefik": traefik}, dirs: []string{"tmp"}, files: accounts,
			config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"traefik"}},
		})
	}
	argocd := filepath.Join(dir, "argocd")
	if _, err := os.Stat(argocd); err != nil {
		return all
	}
	links := libraries
	for _, component := range []string{"application-controller", "applicationset-controller", "repo-server"} {
		links = with(links, "usr/local/bin/argocd-"+component, "argocd")
	}
	return append(all, image{
		name: "argocd", tags: []string{"quay.io/argoproj/argocd:v3.4.3"}, busybox: true, packages: []string{"git"},
		built: map[string]string{"usr/local/bin/argocd": argocd}, dirs: []string{"tmp", "home/argocd"}, links: links, files: accounts,
		config: v1.Config{Env: []string{searchPath, "HOME=/home/argocd", "ARGOCD_GPG_ENABLED=false"}, User: "999"},
	}, image{
		name: "argocd-redis", tags: []string{"public.ecr.aws/docker/library/redis:8.2.3-alpine"}, packages: []string{"redis-server", "redis-tools"},
		dirs: []string{"data"}, links: libraries, files: accounts,
		config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"redis-server"}, WorkingDir: "/data"},
	})
}
