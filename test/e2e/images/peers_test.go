//go:build integration

package images_test

import (
	"errors"
	"net/http"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Once one node has pulled an image, the other gets its layers from that node, in either direction. Asked counts
// the registry's requests for a layer.
func TestNodesPullLayersFromEachOther(t *testing.T) {
	t.Parallel()
	certs := t.TempDir()
	c := e2e.NewCluster(t, "--certs-dir", certs)
	c.Containerd = nil // a shared containerd would already have the layers
	// The cluster has one server and one worker.
	c.Start(1, 1)
	server, worker := c.Hosts[0], c.Hosts[1]
	registry := server.ShareRegistry(certs, "far.test")
	for image, order := range map[string][]*lab.Host{"busybox": {server, worker}, "troupe-test": {worker, server}} {
		e2e.PushImage(t, registry, image+":1", image)
		manifest, err := lab.ImageOf(t, image).Manifest()
		if err != nil {
			t.Fatal(err)
		}
		name, layer := "far.test/"+image+":1", manifest.Layers[len(manifest.Layers)-1].Digest.String()
		order[0].Troupe("image", "pull", name)
		lab.Eventually(t, e2e.Timeout, "the second pull gets no layer from the registry", func() error { // a pull does not wait for a busy peer
			before := registry.Asked(http.MethodGet, layer)
			order[1].Troupe("image", "pull", name)
			if registry.Asked(http.MethodGet, layer) == before {
				return nil
			}
			order[1].Ctr("images", "rm", "--sync", name)
			return errors.New("the registry served the layer again")
		})
		server.Troupe("run", image, "--image", name, "--overrides", `{"spec": {"nodeName": "`+order[1].Name+`", "terminationGracePeriodSeconds": 0}}`, "--command", "--", "sleep", "1000")
		server.Troupe("wait", "pod", image, "--for=condition=Ready", "--timeout=2m")
	}
}
