//go:build integration && long

package registries_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

var registryProgram = repo.Path("bin/docker-registry/usr/bin/docker-registry")

// user is a registry login. Every user has the same password.
type user string

const (
	anonymous user = ""
	ann       user = "ann"
	bob       user = "bob"

	password       = "secret"
	passwordBcrypt = "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW"
)

// registry is a docker-registry with TLS and a private CA, behind a link.
type registry struct {
	*link
	t       *testing.T
	address string // of the link
	backend string // the address of docker-registry itself
	ca      string
	storage string
}

// startRegistry runs a registry that requires a login of one of the users, unless they are anonymous.
func (s *site) startRegistry(users ...user) *registry {
	return s.runRegistry(nil, users)
}

// startCache runs a pull-through cache, and makes it the site's mirror for origin. The cache bypasses origin's link.
func (s *site) startCache(origin *registry, users ...user) *registry {
	cache := s.runRegistry([]string{"REGISTRY_PROXY_REMOTEURL=https://" + origin.backend, "SSL_CERT_FILE=" + origin.ca}, users)
	s.writeHosts(origin, fmt.Sprintf("[host.'https://%s']\ncapabilities = ['pull', 'resolve']\nca = %q\n", cache.address, cache.ca))
	return cache
}

func (s *site) writeHosts(r *registry, mirrors string) {
	writeFile(s.t, s.certsDir, r.address+"/hosts.toml", fmt.Sprintf("server = 'https://%s'\nca = %q\n%s", r.address, r.ca, mirrors))
}

func (s *site) runRegistry(environment []string, users []user) *registry {
	t, dir := s.t, s.t.TempDir()
	chain, key, err := cert.GenerateSelfSignedCertKey(registryIP, nil, nil)
	must.Succeed(t, err)
	s.registries++
	r := &registry{
		t:       t,
		address: fmt.Sprintf("%s:%d", registryIP, 5000+s.registries),
		backend: fmt.Sprintf("%s:%d", registryIP, 5100+s.registries),
		ca:      writeFile(t, dir, "tls.crt", string(chain)),
		storage: filepath.Join(dir, "docker/registry/v2"),
	}
	config := fmt.Sprintf(`version: 0.1
log: {level: error}
storage: {filesystem: {rootdirectory: %q}}
http: {addr: %q, tls: {certificate: %q, key: %q}}
`, dir, r.backend, r.ca, writeFile(t, dir, "tls.key", string(key)))
	logins := ""
	for _, u := range users {
		if u != anonymous {
			logins += fmt.Sprintf("%s:%s\n", u, passwordBcrypt)
		}
	}
	if logins != "" {
		config += fmt.Sprintf("auth: {htpasswd: {realm: test, path: %q}}\n", writeFile(t, dir, "htpasswd", logins))
	}
	if _, err := os.Stat(registryProgram); err != nil {
		t.Fatalf(`%v: run "make docker-registry"`, err)
	}
	s.startDaemon("env", append(environment, registryProgram, "serve", writeFile(t, dir, "config.yml", config))...)
	lab.Eventually(t, e2e.Timeout, "the registry listens", func() error {
		connection, err := s.host.Dial(t.Context(), "tcp", r.backend)
		if err != nil {
			return err
		}
		return connection.Close()
	})
	r.link = startLink(t, s.host, r.address, r.backend)
	s.writeHosts(r, "[host]\n") // containerd 1.6 requires the table
	return r
}

// add returns the name of a new image. It links the files into the registry's storage, because a push would copy gigabytes.
func (r *registry) add(repository string, img image) string {
	manifest, config := img.metadata(r.t)
	for _, l := range img {
		r.store(r.blobDir(repository, l.blob), l.blob)
	}
	r.store(r.blobDir(repository, config), config)
	manifests := filepath.Join(r.storage, "repositories", repository, "_manifests")
	r.store(filepath.Join(manifests, "revisions/sha256", manifest.Digest.Encoded()), manifest)
	r.store(filepath.Join(manifests, "tags/1/current"), manifest)
	return r.address + "/" + repository + ":1"
}

// withhold removes a repository's access to a layer.
func (r *registry) withhold(repository string, l layer) {
	must.Succeed(r.t, os.RemoveAll(r.blobDir(repository, l.blob)))
}

func (r *registry) blobDir(repository string, b blob) string {
	return filepath.Join(r.storage, "repositories", repository, "_layers/sha256", b.Digest.Encoded())
}

// store adds a blob to the registry, and refers to it in linkDir.
func (r *registry) store(linkDir string, b blob) {
	dir := filepath.Join(r.storage, "blobs/sha256", b.Digest.Encoded()[:2], b.Digest.Encoded())
	must.Succeed(r.t, os.MkdirAll(dir, 0o755))
	if err := os.Link(b.file, filepath.Join(dir, "data")); !os.IsExist(err) {
		must.Succeed(r.t, err)
	}
	writeFile(r.t, linkDir, "link", b.Digest.String())
}
