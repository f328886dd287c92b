package imagecatalog

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api"
)

// Each catalog entry is stored as a ClusterImage, whose name is derived from the image's name and architecture. entry
// (catalog_test.go) takes a name, an architecture and a version. The literal name pins the hash, which must not change
// between releases.
func TestObjectNamesAreValidDistinctAndStable(t *testing.T) {
	seen := map[string]bool{}
	for _, e := range []Entry{
		entry("a/web:1", "amd64", "1"), entry("b/web:1", "amd64", "1"), entry("a/web:1", "arm64", "1"), entry("a/web:_V.", "amd64", "1"),
		entry("a/web:1", "amd64", "1").Untagged(), entry(strings.Repeat("a", 255)+":1", "amd64", "1"),
	} {
		name := e.Object().Name
		if problems := validation.IsDNS1123Label(name); len(problems) > 0 || seen[name] {
			t.Errorf("%s is named %s: %v", e.Name, name, problems)
		}
		seen[name] = true
	}
	if !seen["web-1-d04c4abc086677d1"] {
		t.Errorf("the names of stored objects have changed: %v", seen)
	}
}

// During an upgrade, older agents replicate ClusterImages too. The unknown resource in the key simulates such an agent.
func TestAnAgentThatLacksTheKindDecodesTheObject(t *testing.T) {
	value, err := api.Encode(entry("a/web:1", "amd64", "1").Object())
	if err != nil {
		t.Fatal(err)
	}
	if o, err := api.Decode(api.Key{Resource: "unknown.troupe.sh"}, value, 1); err != nil || api.KindOf(o).Kind != "ClusterImage" {
		t.Errorf("decoded %v, %v; want a ClusterImage", o, err)
	}
}
