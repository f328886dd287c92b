//go:build integration

package images_test

import (
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/troupe-sh/troupe/test/e2e"
)

const pushRole = `
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: push}
rules:
- {apiGroups: [troupe.sh], resources: [clusterimages], verbs: [push], resourceNames: [web, example.com/shop/api]}
`

// The RBAC verb "push" on clusterimages allows "troupe image push" for the named repositories only. It needs a
// ClusterRoleBinding, because all namespaces share image names. No other spelling of a name may replace db:1.
func TestPushPermissions(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t)
	// Both images have busybox as their base layer, and one random layer. The second string is the version that
	// expectVersion finds in a pod of that image (push_test.go).
	foreign, own := versionArchive(t, "db:1", "db", runtime.GOARCH), versionArchive(t, "web:1", "web", runtime.GOARCH)
	h.Troupe("image", "push", foreign)
	listed := func() string { return h.Troupe("get", "clusterimages", "-o", "jsonpath={.items[*].spec}") }
	before := listed()
	id := h.Troupe("get", "clusterimages", "-o", "jsonpath={.items[0].spec.id}")
	h.TroupeIn(pushRole, "apply", "-f", "-")
	h.Troupe("create", "serviceaccount", "ci")
	token := "--token=" + strings.TrimSpace(h.Troupe("create", "token", "ci"))
	refused := func(want string, args ...string) {
		t.Helper()
		if out, stderr, code := h.TryTroupe("", append([]string{token, "image"}, args...)...); code == 0 || !strings.Contains(stderr, want) {
			t.Errorf("image %v: exit code %d, want an error with %q: %s%s", args, code, want, out, stderr)
		}
	}

	h.Troupe("create", "rolebinding", "push", "--clusterrole", "push", "--serviceaccount", "default:ci")
	refused("cannot push clusterimages.troupe.sh at the cluster scope", "push", own)
	h.Troupe("create", "clusterrolebinding", "push", "--clusterrole", "push", "--serviceaccount", "default:ci")
	for _, other := range []string{"db:1", "docker.io/library/db:1", "db:web", "web2:1", "web/db:1", "example.com/web:1", "docker.io/example.com/shop/api:1", id} {
		refused("cannot push", "push", own, "--name", other)
	}
	refused("contains a digest", "push", own, "--name", "web@"+id)
	image, err := tarball.ImageFromPath(own, nil)
	if err != nil {
		t.Fatal(err)
	}
	twoNames := filepath.Join(t.TempDir(), "two.tar")
	if err := tarball.MultiRefWriteToFile(twoNames, map[name.Reference]v1.Image{name.MustParseReference("web:1"): image, name.MustParseReference("db:1"): image}); err != nil {
		t.Fatal(err)
	}
	refused(`cannot push clusterimages.troupe.sh "db"`, "push", twoNames)
	for _, args := range [][]string{{"rm", "db:1"}, {"rm", id}, {"load", own}, {"pull", "db:1"}, {"ls"}} {
		refused("not a cluster administrator", args...)
	}
	if after := listed(); after != before {
		t.Fatalf("refused commands changed the catalog:\n%s\n%s", before, after)
	}

	// The base layer is stored, but belongs to another repository until the first push.
	contains(t, h.Troupe(token, "image", "push", own), "2 of 2 layers sent")
	contains(t, h.Troupe(token, "image", "push", own, "--name", "example.com/shop/api:any"), "0 of 2 layers sent")
	// The account must also send db's own layer: knowing a digest must not give access to another repository's data.
	contains(t, h.Troupe(token, "image", "push", foreign, "--name", "index.docker.io/library/web:1"), "1 of 2 layers sent")
	if out := h.Troupe(token, "image", "ls", "--cluster"); strings.Contains(out, "db:1") || !strings.Contains(out, "web:1") {
		t.Errorf("the ServiceAccount lists:\n%s", out)
	}
	startVersionPod(h, h, "api", "example.com/shop/api:any", "Always")
	expectVersion(t, h, "api", "web")

	h.Troupe("create", "clusterrolebinding", "admin", "--clusterrole", "cluster-admin", "--serviceaccount", "default:ci")
	contains(t, h.Troupe(token, "image", "push", own, "--name", "db:1"), "0 of 2 layers sent")
}
