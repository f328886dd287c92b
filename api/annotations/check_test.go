package annotations

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
)

// test/architecture ties the same page to the names in the code.
func TestTheTableMatchesTheReference(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/annotations.md")
	if err != nil {
		t.Fatal(err)
	}
	name := regexp.MustCompile("`troupe\\.sh/([^`]+)`")
	kindNames := strings.NewReplacer("| ", "", "PVC", pvc, " `troupe-ingress`", "")
	kinds, own, section := map[string][]string{}, []string{}, ""
	for line := range strings.Lines(string(page)) {
		switch cells := strings.Split(line, " | "); {
		case strings.HasPrefix(line, "## "):
			section = strings.TrimSpace(line[3:])
		case len(cells) < 3:
		case section == "Annotations that you set":
			for _, m := range name.FindAllStringSubmatch(cells[1], -1) {
				kinds[m[1]] = strings.Split(kindNames.Replace(cells[0]), ", ")
			}
		case section == "Names that Troupe sets" && cells[1] != "finalizer":
			for _, m := range name.FindAllStringSubmatch(cells[0], -1) {
				own = append(own, m[1])
			}
		}
	}
	slices.Sort(own)
	if d := cmp.Diff(kinds, kindsOf) + cmp.Diff(own, setByTroupe); d != "" {
		t.Errorf("-docs/reference/annotations.md +table.go:\n%s", d)
	}
}

func annotated(keys ...string) metav1.ObjectMeta {
	var m metav1.ObjectMeta
	for _, key := range keys {
		metav1.SetMetaDataAnnotation(&m, key, "true")
	}
	return m
}

func muted(codes string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Annotations: map[string]string{Mute: codes}}
}

// deployment returns a Deployment with its own metadata and that of its pod template.
func deployment(own, template metav1.ObjectMeta) api.Object {
	return &appsv1.Deployment{ObjectMeta: own, Spec: appsv1.DeploymentSpec{Template: corev1.PodTemplateSpec{ObjectMeta: template}}}
}

// Check finds misspelled or misplaced annotations of Troupe. want is a part of the only finding, or empty for none.
// problem means that the user evidently wants a feature, and would get it by correcting this object. A PVC template can
// be immutable, so a mistake there is a problem of the PVCs instead.
func TestCheck(t *testing.T) {
	claim := func(keys ...string) api.Object { return &corev1.PersistentVolumeClaim{ObjectMeta: annotated(keys...)} }
	set := func(own, template metav1.ObjectMeta) api.Object {
		return &appsv1.StatefulSet{ObjectMeta: own, Spec: appsv1.StatefulSetSpec{VolumeClaimTemplates: []corev1.PersistentVolumeClaim{{ObjectMeta: template}}}}
	}
	custom := func(version, kind, key string) api.Object {
		c := &api.Custom{}
		c.SetAPIVersion(version)
		c.SetKind(kind)
		c.SetAnnotations(annotated(key).Annotations)
		return c
	}
	const schedule, rollback = "troupe.sh/backup-schedule", "troupe.sh/rollback-on-failure"
	for name, c := range map[string]struct {
		object  api.Object
		want    string
		problem bool
	}{
		"valid":                {claim(schedule, "troupe.sh/refused-by", "example.org/backup-schedule", "troupe.example/team"), "", false},
		"misspelled":           {claim("troupe.sh/backup-shedule"), "rename it to " + schedule, true},
		"camel case":           {claim("troupe.sh/backupSchedule"), "rename it to " + schedule, true},
		"another domain":       {claim("troupe.io/backup-schedule"), "rename it to " + schedule, true},
		"a misspelled domain":  {claim("troup.sh/backup-schedule"), "rename it to " + schedule, true},
		"corrected":            {claim("troupe.sh/backup-shedule", schedule), "rename it", false},
		"guessed":              {deployment(annotated("troupe.sh/scale-to-zero"), annotated()), "did you mean troupe.sh/scale-to-zero-after?", true},
		"unknown":              {claim("troupe.sh/colour"), "use one of troupe.sh/backup-keep", false},
		"another kind":         {deployment(annotated(schedule), annotated()), "of the PersistentVolumeClaim", true},
		"in the template":      {deployment(annotated(), annotated(rollback)), "move it to metadata.annotations", true},
		"in both":              {deployment(annotated(rollback), annotated(rollback)), "", false},
		"outside the template": {deployment(annotated("troupe.sh/at-most-once"), annotated()), "move it to spec.template.metadata.annotations", true},
		"a field":              {deployment(annotated("troupe.sh/progress-deadline"), annotated()), "progressDeadlineSeconds", true},
		"a label":              {deployment(metav1.ObjectMeta{Labels: annotated(rollback).Annotations}, annotated()), "metadata.labels: move it to metadata.annotations", true},
		"for a PVC template":   {set(annotated(schedule), annotated()), "to spec.volumeClaimTemplates[]", true},
		"in a PVC template":    {set(annotated(), annotated("troupe.sh/backup-shedule")), "rename it", false},
		"another Namespace":    {&corev1.Namespace{ObjectMeta: annotated("troupe.sh/source-check-exempt")}, "Namespace kube-system", true},
		"another Service":      {&corev1.Service{ObjectMeta: annotated("troupe.sh/yield-ports")}, "troupe-ingress", true},
		"muted codes":          {deployment(muted("CrashLoopBackOff, ProbeFailed"), annotated()), "", false},
		"a muted Namespace":    {&corev1.Namespace{ObjectMeta: muted("*")}, "", false},
		"a muted PVC template": {set(annotated(), muted("BackupFailed")), "", false},
		"an unknown code":      {deployment(muted("ProbeFailed,true"), annotated()), `unknown code "true"`, true},
		"a muted template":     {deployment(annotated(), muted("*")), "move it to metadata.annotations", true},
		"a muted Node":         {&corev1.Node{ObjectMeta: muted("*")}, "cannot be muted", true},
		"a route":              {custom("gateway.networking.k8s.io/v1", "HTTPRoute", "troupe.sh/certificate-issuer"), "Ingress or Gateway", true},
		"an operator's kind":   {custom("example.org/v1", "Database", schedule), "", false},
	} {
		found := Check(c.object)
		if len(found) != min(len(c.want), 1) || len(found) == 1 && (!strings.Contains(found[0].Text, c.want) || found[0].Problem != c.problem) {
			t.Errorf("%s: %v, want %q, %t", name, found, c.want, c.problem)
		}
	}
}

func BenchmarkCheck(b *testing.B) {
	o := deployment(annotated("troupe.sh/rollback-on-failure", "deployment.kubernetes.io/revision"), annotated("app.kubernetes.io/name"))
	for b.Loop() {
		Check(o)
	}
}
