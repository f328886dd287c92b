package compose

import (
	"cmp"
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/api/persistent"
)

func TestASizeThatCannotTakeEffectCausesAWarning(t *testing.T) {
	claim := func(size string) *object {
		requests := map[string]any{"storage": cmp.Or(size, persistent.DefaultSize)}
		o := &object{Object: map[string]any{"kind": kindPVC, "spec": map[string]any{"resources": map[string]any{"requests": requests}}}}
		o.SetName("db")
		if size == "" {
			o.SetAnnotations(map[string]string{persistent.DefaultSizeAnnotation: persistent.DefaultSize})
		}
		return o
	}
	for _, c := range []struct{ live, chosen, want string }{
		{"", "5Gi", "troupe -n shop volume import db db.tar --size 5Gi"},
		{"", "5Gi", "troupe -n shop compose -p staging down"},
		{"100Gi", "5Gi", "cannot shrink"}, // the next "up"
		{"", "100Gi", "had no size"},
		{"", "200Gi", "import db db.tar --replace"},
		{"", "", ""},
		{"200Gi", "", ""},
		{"5Gi", "5Gi", ""},
		{"5Gi", "6Gi", ""},
	} {
		streams, _, _, stderr := genericiooptions.NewTestIOStreams()
		u := &up{target: &target{options: &options{IOStreams: streams}, projectName: "staging", namespace: "shop"}}
		u.warnOfUnenforcedSize(claim(c.chosen), claim(c.live))
		if got := stderr.String(); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
