package imageresolver

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/podimage"
)

func readyNode(name, architecture string) *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelArchStable: architecture}},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
	}
}

func hour(n int) time.Time { return time.Date(2026, 1, 1, n, 0, 0, 0, time.UTC) }

func pulled(version string, at int) podimage.Image {
	return podimage.Image{Digest: version, IDs: []string{"id-" + version}, Tagged: hour(at)}
}

// It is hour 9, the pod is for node a, and the registry's tag names v3. The registry has deleted v0.
func TestTheLatestPullDecides(t *testing.T) {
	type tags = map[string]podimage.Image
	v1, v2, fresh := pulled("v1", 1), pulled("v2", 2), pulled("v3", 9)
	for name, c := range map[string]struct {
		tags    tags
		request podimage.Request
		want    podimage.Image
	}{
		"a missing image is pulled":            {want: fresh},
		"a present image is not pulled":        {tags: tags{"a": v1}, want: v1},
		"a later pull replaces the image":      {tags: tags{"a": v2}, request: podimage.Request{Current: &v1}, want: v2},
		"a stale tag does not":                 {tags: tags{"a": v1}, request: podimage.Request{Current: &v2}, want: v2},
		"a collected image returns by digest":  {request: podimage.Request{Current: &v2}, want: v2},
		"another node's digest is not trusted": {tags: tags{"a": v1, "b": v2}, request: podimage.Request{Current: &v1}, want: fresh},
		"a later pull replaces a lost image":   {tags: tags{"a": v1}, request: podimage.Request{Current: new(pulled("v0", 0))}, want: v1},
		"a pull without news changes nothing":  {request: podimage.Request{Policy: corev1.PullAlways, Current: new(pulled("v3", 3))}, want: pulled("v3", 3)},
		"never ignores other nodes":            {tags: tags{"a": v1, "b": v2}, request: podimage.Request{Policy: corev1.PullNever}, want: v1},
		"an old pull is repeated":              {tags: tags{"a": v1}, request: podimage.Request{MaxAge: time.Hour}, want: fresh},
		"a recent pull is not repeated":        {tags: tags{"a": v1}, request: podimage.Request{MaxAge: 24 * time.Hour}, want: v1},
	} {
		t.Run(name, func(t *testing.T) {
			r := resolution{Query: Query{Request: c.request, Name: "web:1"}, now: hour(9), tags: c.tags, node: readyNode("a", "amd64")}
			r.Policy = cmp.Or(r.Policy, corev1.PullIfNotPresent)
			r.provide = func(_ context.Context, name string, policy corev1.PullPolicy) (podimage.Image, error) {
				_, version, byDigest := strings.Cut(name, "@")
				switch local, present := c.tags["a"]; {
				case version == "v0":
					return podimage.Image{}, errors.New("not found")
				case byDigest:
					return pulled(version, 9), nil
				case present && policy != corev1.PullAlways:
					return local, nil
				}
				return fresh, nil
			}
			got, err := r.resolve(t.Context())
			if diff := gocmp.Diff(c.want, got); err != nil || diff != "" {
				t.Errorf("error %v; image (-want +got):\n%s", err, diff)
			}
		})
	}
}

func TestTheTagIsNoSubstituteForALostImage(t *testing.T) {
	for _, imported := range []bool{false, true} {
		r := resolution{Query: Query{Name: "web:1"}, node: readyNode("a", "amd64")}
		r.Request = podimage.Request{Policy: corev1.PullIfNotPresent, Current: &podimage.Image{Digest: "v1", Imported: imported}}
		r.provide = func(_ context.Context, name string, policy corev1.PullPolicy) (podimage.Image, error) {
			switch {
			case policy == corev1.PullNever:
				return podimage.Image{}, errAbsent
			case name == r.Name:
				return pulled("v2", 2), nil
			}
			return podimage.Image{}, pullError{errors.New("not found")}
		}
		if got, err := r.resolve(t.Context()); err == nil || !strings.Contains(err.Error(), "troupe compose pull") {
			t.Errorf("imported: %t: got %+v, %v; want the advice to pull", imported, got, err)
		}
	}
}

func TestARefusalRevealsNoPullOfAnotherTenant(t *testing.T) {
	r := resolution{Query: Query{Name: "private:1"}, node: readyNode("a", "amd64")}
	r.Request = podimage.Request{Policy: corev1.PullIfNotPresent, Current: new(pulled("v1", 1))}
	r.provide = func(_ context.Context, name string, _ corev1.PullPolicy) (podimage.Image, error) {
		return podimage.Image{}, pullError{errors.New(name + ": unauthorized")}
	}
	_, before := r.resolve(t.Context())
	r.tags = map[string]podimage.Image{"a": pulled("v2", 2)}
	if _, after := r.resolve(t.Context()); before == nil || after == nil || after.Error() != before.Error() {
		t.Errorf("got %v before the pull and %v after it, want the same error", before, after)
	}
}

func TestAClusterImageHasADigestForEachArchitecture(t *testing.T) {
	r := resolution{
		Query:   Query{Request: podimage.Request{Policy: corev1.PullAlways}, Name: "web:1"},
		entries: []imagecatalog.Entry{{Arch: "amd64", Manifest: "x86"}, {Arch: "arm64", Manifest: "arm"}},
		node:    readyNode("a", "arm64"),
	}
	r.provide = func(_ context.Context, name string, policy corev1.PullPolicy) (podimage.Image, error) {
		if name != "web:1@arm" || policy != corev1.PullNever {
			t.Errorf("requested %s with the policy %s, want the node's variant without a registry", name, policy)
		}
		return podimage.Image{}, nil
	}
	got, err := r.resolve(t.Context())
	if want := map[string]string{"amd64": "x86", "arm64": "arm"}; err != nil || got.Digest != "" || !gocmp.Equal(got.ArchDigests, want) {
		t.Errorf("got %+v, %v; want only the digests %v", got, err, want)
	}
}

func TestOnlyANodeThatAcceptsThePodPulls(t *testing.T) {
	tainted, other, open := readyNode("tainted", "amd64"), readyNode("other", "arm64"), readyNode("open", "amd64")
	tainted.Spec.Taints = []corev1.Taint{{Key: "reserved", Effect: corev1.TaintEffectNoSchedule}}
	r := resolution{
		Query: Query{Admitted: &corev1.Pod{Spec: corev1.PodSpec{NodeSelector: open.Labels}}},
		nodes: []*corev1.Node{tainted, other, open},
		tags:  map[string]podimage.Image{"tainted": {}, "other": {}},
	}
	if got := r.chooseNode(&corev1.Pod{Spec: corev1.PodSpec{NodeName: "other"}}); got != open {
		t.Errorf("got %v, want the node without a taint that matches the selector", got)
	}
}
