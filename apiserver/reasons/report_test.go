package reasons_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// GetEvidence returns a Markdown report on an object and its surroundings. The user of serve (inquiry_test.go) can read
// the given resources, and only in the namespace team.

// A report has at most 32,000 bytes, so a.js is cut, and b.conf loses its comments but keeps its settings. Credentials
// are replaced by numbered masks. "aHVudGVyMg" is hunter2 in base64.
func TestEvidenceHasWhatTheUserCanReadWithoutSecrets(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: meta("team", "web"), Spec: corev1.PodSpec{Containers: []corev1.Container{{
		Name: "c", Args: []string{"--password", "hunter2"}, Env: []corev1.EnvVar{{Name: "DB_PASSWORD", Value: "hunter2"}, {Name: "DB_HOST", Value: "typo"}},
		EnvFrom: []corev1.EnvFromSource{
			{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "settings"}}},
			{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "login"}}},
		},
	}}}}
	pod.Annotations = map[string]string{corev1.LastAppliedConfigAnnotation: "hunter2"}
	secret := &corev1.Secret{ObjectMeta: meta("team", "login"), Data: map[string][]byte{"PIN": []byte("hunter2")}}
	secret.Annotations = map[string]string{"copy": "hunter2"}
	objects := []api.Object{
		pod, secret, &corev1.Service{ObjectMeta: meta("team", "database")}, &corev1.Service{ObjectMeta: meta("other", "payroll")},
		&corev1.ConfigMap{ObjectMeta: meta("team", "settings"), Data: map[string]string{
			"a.js": strings.Repeat("large\n", 1e5), "b.conf": strings.Repeat("# comment\n", 1e4) + "maxclients 1\nrequirepass hunter2\n",
		}},
	}
	for _, can := range []string{"*", "pods"} {
		s := serve(t, []string{can}, nil, objects...)
		e, err := s.GetEvidence(t.Context(), &messages.GetEvidence{Resource: "pods", Namespace: "team", Name: "web"})
		if err != nil || len(e.Markdown) > 32000 {
			t.Fatalf("got %d bytes and %v", len(e.GetMarkdown()), err)
		}
		all := can == "*"
		for text, want := range map[string]bool{
			"value: typo": true, "can contain secrets": true, "PIN: <masked-1>": all, "maxclients 1": all, "database": all, "were cut": all,
			"hunter2": false, "aHVudGVyMg": false, "payroll": false,
		} {
			if strings.Contains(e.Markdown, text) != want {
				t.Errorf("a reader of %s sees %q: want %t\n%.3000s", can, text, want, e.Markdown)
			}
		}
		for _, name := range []string{"payroll", "absent"} {
			if _, err := s.GetEvidence(t.Context(), &messages.GetEvidence{Resource: "services", Namespace: "other", Name: name}); status.Code(err) != codes.PermissionDenied {
				t.Errorf("%s in another namespace: got %v, want a denial", name, err)
			}
		}
	}
}

// For a user who cannot read the Secret, a mask would reveal which guess is right.
func TestEvidenceMasksCopiesOnlyOfReadableSecrets(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: meta("team", "web"), Status: corev1.PodStatus{Message: "tried right-guess and wrong-guess"}}
	pod.Spec.Containers = []corev1.Container{{Name: "c"}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "login"}}}}
	secret := &corev1.Secret{ObjectMeta: meta("team", "login"), Data: map[string][]byte{"A": []byte("right-guess")}}
	for can, want := range map[string]string{"*": "tried <masked-1> and wrong-guess", "pods": pod.Status.Message} {
		e, err := serve(t, []string{can}, nil, pod, secret).GetEvidence(t.Context(), &messages.GetEvidence{Resource: "pods", Namespace: "team", Name: "web"})
		if err != nil || !strings.Contains(e.Markdown, want) {
			t.Errorf("a reader of %s: got %v, %v; want %q", can, e, err, want)
		}
	}
}
