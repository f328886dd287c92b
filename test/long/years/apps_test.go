//go:build integration && long

package years

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/acmetest"
)

const (
	site      = "shop." + acmetest.Zone
	intranet  = "wiki." + acmetest.Zone // has a certificate from the local CA
	layerSize = 80 << 20                // what each new image adds to the worker's disk
)

// deploy sets up notifications, HTTPS, backups, the apps and their users.
func (c *cluster) deploy() {
	c.logf("deploy the apps")
	first, outside := c.nodes[0], c.internet
	c.troupe("notify", "add", "ops", outside.webhook)
	c.troupe("https", "acme", "--directory", outside.pebble.Directory, "--ca-bundle-file", c.writeFile(outside.pebble.CABundle),
		"--agree-to-terms", "--email", "admin@"+acmetest.Zone, "--resolver", outside.dns.Addr)
	withKeys := first.For(c.t)
	withKeys.Options.Env = []string{"AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret", "AWS_REGION=lab"}
	withKeys.Troupe("volume", "repository", "default", outside.bucket)

	c.troupe("image", "push", lab.Image(c.t, "troupe-test"))
	c.troupe("apply", "-f", "testdata/apps.yaml")
	e2e.DeployWeb(c.t, first, 2)
	outside.dns.SetAddress(site, first.Addr)
	c.troupe("create", "ingress", "shop", "--rule="+site+"/*=web:80,tls")
	c.troupe("create", "ingress", "wiki", "--rule="+intranet+"/*=web:80,tls", "--annotation=troupe.sh/certificate-issuer=local")
	c.copyLocalCA()
	c.createCredential()
	c.copyLongLivedToken()
	c.troupe("rollout", "status", "deployment/diary")
	checkSites(c)
}

// createCredential creates the credential of docs/operate/monitoring.md.
func (c *cluster) createCredential() {
	c.troupe("credential", "create", "--user", "prometheus", "--group", "system:monitoring", "--ttl", "8760h", c.kubeconfig)
	c.credentialExpiry = c.today + credentialLifetime
}

func (c *cluster) useCredential() error {
	_, err := run(c.internet.Host, "get", "--raw", "/metrics", "--kubeconfig", c.kubeconfig)
	return err
}

func (c *cluster) copyLongLivedToken() {
	c.longLivedToken = c.awaitNew("token", c.longLivedToken, "get", "secret", "ci", "-o", "go-template={{.data.token | base64decode}}")
}

func (c *cluster) copyLocalCA() { c.localCA = c.awaitNew("local CA", c.localCA, "https", "ca") }

// awaitNew returns a troupe command's output once it differs from old.
func (c *cluster) awaitNew(what, old string, args ...string) (output string) {
	c.eventually("there is a new "+what, func() (err error) {
		output, err = c.try(args...)
		if err == nil && output == old {
			return errors.New("it is unchanged")
		}
		return err
	})
	return output
}

func (c *cluster) writeDiary(line string) {
	c.troupe("exec", "deployment/diary", "--", "sh", "-ec", `echo "$0" >>/data/diary; sync /data/diary /data`, line)
	c.diary = append(c.diary, line)
}

// rollOutNewImage publishes an image with a new layer, and updates the app on the worker.
func (c *cluster) rollOutNewImage() {
	c.imageVersion++
	name := fmt.Sprint("diary:", c.imageVersion)
	var content bytes.Buffer
	archive := tar.NewWriter(&content)
	must.Succeed(c.t, archive.WriteHeader(&tar.Header{Name: fmt.Sprint("assets-", c.imageVersion), Mode: 0o644, Size: layerSize}))
	_, err := archive.Write(make([]byte, layerSize))
	must.Succeed(c.t, err, archive.Close())
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content.Bytes())), nil }
	layer := must.Get(tarball.LayerFromOpener(open, tarball.WithCompressedCaching))(c.t)
	image := must.Get(mutate.AppendLayers(lab.ImageOf(c.t, "troupe-test"), layer))(c.t)
	must.Succeed(c.t, c.internet.registry.Push(name, image))

	c.troupe("set", "image", "deployment/diary", "app="+registryName+"/"+name)
	c.troupe("rollout", "status", "deployment/diary")
	c.logf("%s is rolled out", name)
}
