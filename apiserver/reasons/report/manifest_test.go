package report

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// manifest prepares an object for a diagnostic report of at most MaxBytes. It omits what is nested deeper than 24
// levels.
func TestDeepNestingIsCut(t *testing.T) {
	fields := map[string]any{}
	for range 500 {
		fields = map[string]any{"a": []any{fields}}
	}
	if got := toYAML(manifest(&unstructured.Unstructured{Object: fields}, nil)); len(got) > MaxBytes || !strings.Contains(got, "omitted") {
		t.Errorf("got %d bytes, want at most %d and a mark at the cut", len(got), MaxBytes)
	}
}

// In the annotation and under basicAuth, the value is known to be the name of a Secret. Under jwt, it is the credential
// itself.
func TestNamesOfSecretsStayVisible(t *testing.T) {
	got := toYAML(manifest(&unstructured.Unstructured{Object: map[string]any{
		"annotations": map[string]any{"nginx.ingress.kubernetes.io/auth-secret": "users"},
		"basicAuth":   map[string]any{"secret": "users"},
		"jwt":         map[string]any{"secret": "hunter2"},
	}}, nil))
	if strings.Count(got, "users") != 2 || strings.Contains(got, "hunter2") {
		t.Errorf("want both names and no credential:\n%s", got)
	}
}
