package apiserver_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/metadata"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/troupev1"
)

// The group troupe.sh/v1 is built in, read-only for clients and without protobuf. It must work with standard clients,
// and no CRD may take its version or resources.
func TestTheTroupeGroup(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	// This client prefers protobuf, as garbage collectors and other clients that walk discovery do.
	images := metadata.NewForConfigOrDie(s.Config()).Resource(troupev1.GroupVersion.WithResource("clusterimages"))
	w, err := images.Watch(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	// A ClusterImage records an image that was pushed to the cluster. Its name is the image's short name and a hash.
	// s.Change and s.Commit write as Troupe's controllers do, bypassing the REST API.
	image := imagecatalog.Entry{Name: "docker.io/library/web:1", Arch: "amd64", ID: digest.FromString("id"), Manifest: digest.FromString("1"), Size: 3 << 20}.Object()
	s.Change(command.Change{Op: command.Create, Key: api.KeyOf(image), Object: image})
	if e := <-w.ResultChan(); e.Type != watch.Added || e.Object.(metav1.Object).GetName() != image.Name {
		t.Errorf("watch: %v, want the added image", e)
	}
	list, err := s.Client("application/json").RESTClient().Get().AbsPath("/apis/troupe.sh/v1/clusterimages").
		SetHeader("Accept", "application/vnd.kubernetes.protobuf,application/json").DoRaw(t.Context())
	if err != nil || !strings.Contains(string(list), `"kind":"ClusterImageList"`) || !strings.Contains(string(list), image.Name) {
		t.Errorf("a list for a client that prefers protobuf: %s, %v", list, err)
	}
	invalid := imagecatalog.Entry{Name: "bad", Arch: "amd64"}.Object()
	result, err := s.Commit(t.Context(), &command.Commit{ID: "invalid", Changes: []command.Change{{Op: command.Create, Key: api.KeyOf(invalid), Object: invalid}}})
	if err != nil || !apierrors.IsInvalid(result.Results[0].Err) {
		t.Errorf("an image without digests: %+v, %v", result, err)
	}

	crd := func(plural, version string) string {
		return `{"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "` + plural + `.troupe.sh"},
			"spec": {"group": "troupe.sh", "scope": "Cluster", "names": {"plural": "` + plural + `", "kind": "Widget"},
			"versions": [{"name": "` + version + `", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}}`
	}
	for _, step := range []struct{ args, manifest, want string }{ // a leading ! in want: the command fails
		{"api-resources -o wide", "", `clusterimages +troupe.sh/v1 +false +ClusterImage +get,list,watch`},
		{"get clusterimages", "", `^NAME +IMAGE +ARCHITECTURE +ID +SIZE +AGE\nweb-1-\w{16} +docker.io/library/web:1 +amd64 +\w{12} +3.0MiB +\w+\n$`},
		{"get clusterimage " + image.Name, "", "web:1"},
		{"get clusterimage " + image.Name + " -o yaml", "", `(?s)^apiVersion: troupe.sh/v1\nkind: ClusterImage\n.*architecture: amd64`},
		{"get clusterimages --field-selector metadata.name=other", "", "^No resources found"},
		{"explain clusterimages.spec.manifest", "", "The digest of the manifest"},
		{"explain clusterimages.spec --output plaintext-openapiv2", "", "The digest of the manifest"},
		{"delete clusterimage " + image.Name, "", "!MethodNotAllowed"},
		{"label clusterimage " + image.Name + " a=b", "", "!MethodNotAllowed"},
		{"create", crd("widgets", "v1"), "!are built in"},
		{"create", crd("clusterimages", "v2"), "!are built in"},
		{"create", crd("widgets", "v1alpha1"), "created"},
		{"get clusterimages", "", "web:1"},
	} {
		want, fails := strings.CutPrefix(step.want, "!")
		if out, failed := kubectl(t, s, step.manifest, strings.Fields(step.args)...); failed != fails || !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("%s: want %s, got\n%s", step.args, step.want, out)
		}
	}
}
