package compose

import (
	"testing"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestAnExistingPVCKeepsItsKindOfSize(t *testing.T) {
	claim := func(settings string) *object {
		_, plan := planOfFile(t, `{services: {db: {image: db, volumes: [/data], x-troupe: {`+settings+`}}}}`)
		return ofKind(plan.Shared, kindPVC)[0]
	}
	for _, c := range []struct {
		name, live, phase, planned string
		wantSize                   string
		wantThin                   bool
	}{
		{"a plain directory", "", "Bound", "", "100Gi", true},
		{"a size that up has chosen", "size: 1Gi", "Bound", "", "1Gi", false},
		{"a thin volume whose settings are removed", "size: 1Gi, thin: true", "Bound", "", "1Gi", false},
		{"a thin volume that grows", "size: 1Gi, thin: true", "Bound", "size: 2Gi, thin: true", "2Gi", true},
		{"a reserved volume cannot become thin", "size: 1Gi", "Bound", "size: 1Gi, thin: true", "1Gi", false},
		{"a PVC that found no space can", "size: 1Ti", "Pending", "size: 1Ti, thin: true", "1Ti", true},
	} {
		live, planned := claim(c.live), claim(c.planned)
		live.Object["status"] = map[string]any{"phase": c.phase}
		must.Succeed(t, keepSize(planned, live))
		size, thin := storageRequest(planned).String(), planned.GetAnnotations()[persistent.ThinAnnotation] == "true"
		if size != c.wantSize || thin != c.wantThin {
			t.Errorf("%s: got %s and thin=%t, want %s and thin=%t", c.name, size, thin, c.wantSize, c.wantThin)
		}
	}
}
