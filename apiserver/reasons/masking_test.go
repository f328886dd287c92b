package reasons_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// importVariables returns a Secret from which p takes its environment.
func importVariables(p *corev1.Pod, variables map[string]string) *corev1.Secret {
	s := &corev1.Secret{ObjectMeta: meta("team", p.Name+composelabels.EnvSuffix), Data: map[string][]byte{}}
	for name, value := range variables {
		s.Data[name] = []byte(value)
	}
	p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: s.Name}}}}
	return s
}

// outputsAboutWeb returns each kind of response about the pod web, with all of its fields.
func outputsAboutWeb(t *testing.T, s *reasons.Server) map[string]string {
	t.Helper()
	reason, err := s.GetReason(t.Context(), &messages.GetReason{Resource: "pods", Namespace: "team", Name: "web"})
	must.Succeed(t, err)
	list, err := s.ListReasons(t.Context(), &messages.ListReasons{Namespace: "team"})
	must.Succeed(t, err)
	evidence, err := s.GetEvidence(t.Context(), &messages.GetEvidence{Resource: "pods", Namespace: "team", Name: "web"})
	must.Succeed(t, err)
	return map[string]string{"why": reason.String(), "the list": list.String(), "the evidence": evidence.String()}
}

func TestEveryOutputMasksCredentials(t *testing.T) {
	const logged = "tried databse, sunshine, moonlight, starlight and x://u:daylight@h"
	for name, c := range map[string]struct {
		can       []string
		compose   bool
		otherPods int
		want      string
	}{
		"a Secret":             {can: []string{"*"}, want: "tried <masked>, <masked>, <masked>, <masked> and x://u:<masked>@h"},
		"Compose's variables":  {can: []string{"*"}, compose: true, want: "tried databse, <masked>, <masked>, <masked> and x://u:<masked>@h"},
		"a large namespace":    {can: []string{"*"}, otherPods: 60, want: "tried <masked>, <masked>, <masked>, <masked> and x://u:<masked>@h"},
		"an unreadable Secret": {can: []string{"pods", "pods/log"}, want: "tried databse, sunshine, moonlight, <masked> and x://u:<masked>@h"},
	} {
		w := newWatched()
		p := w.pod("web")
		p.Status.Conditions[0].Status = corev1.ConditionFalse
		p.Spec.Containers[0].Env = []corev1.EnvVar{{Name: "API_TOKEN", Value: "starlight"}}
		secret := importVariables(p, map[string]string{"DB_HOST": "databse", "DB_PASSWORD": "sunshine", "CACHE": "redis://:moonlight@cache"})
		if c.compose {
			secret.Labels[composelabels.ManagedBy] = composelabels.Manager
		}
		for i := range c.otherPods {
			w.pod(fmt.Sprint("other", i))
		}
		crash := why.Stuck(catalog.CrashLoopBackOff, "has exited%s", phrase.LastOutput(logged))
		crash.Output = []string{logged}
		s := serve(t, c.can, map[string]*messages.Reason{"web": crash}, append(w.objects, secret)...)
		for output, got := range outputsAboutWeb(t, s) {
			if !strings.Contains(got, c.want) {
				t.Errorf("%s: %s lacks %q:\n%s", name, output, c.want, got)
			}
			for _, value := range []string{"databse", "sunshine", "moonlight", "starlight", "daylight"} {
				if strings.Contains(got, value) && !strings.Contains(c.want, value) {
					t.Errorf("%s: %s shows %q:\n%s", name, output, value, got)
				}
			}
		}
	}
}

func TestMaskingKeepsCommonWordsAndNames(t *testing.T) {
	w := newWatched()
	p := w.pod("web")
	p.Status.Conditions[0].Status = corev1.ConditionFalse
	w.objects = append(w.objects, importVariables(p, map[string]string{"CACHE": "memory", "DB_PASSWORD": "password", "DB_NAME": "orders"}))
	pvc := api.Key{Resource: "persistentvolumeclaims", Namespace: "team", Name: "orders-data"}
	w.says[api.KeyOf(p)] = why.Stuck("Test", "lacks memory and %s%s", phrase.Name(pvc), phrase.LastOutput("wrong password for orders"))
	const want = "lacks memory and orders-data; last output: wrong password for <masked>"
	if got := outputsAboutWeb(t, w.serve(t))["why"]; !strings.Contains(got, want) {
		t.Errorf("got %s, want %q", got, want)
	}
}

// The summary of a log line loses its middle, and with it the @ by which a URL's password is recognized.
func TestALogLineIsMaskedBeforeItIsShortened(t *testing.T) {
	w := newWatched()
	p := w.pod("web")
	p.Status.Conditions[0].Status = corev1.ConditionFalse
	w.log = time.Now().Format(time.RFC3339Nano) + " error: x://u:" + strings.Repeat("sunshine", 40) + "@h" + strings.Repeat(" and so on", 40) + "\n"
	probe := why.Of("container c", why.Stuck(catalog.ProbeFailed, "fails its probe"))
	probe.Details = &messages.ReasonDetails{Container: "c"}
	w.says[api.KeyOf(p)] = why.For(why.Waiting(catalog.NotReady, "is not ready"), probe)
	for output, got := range outputsAboutWeb(t, w.serve(t)) {
		if strings.Contains(got, "sunshine") || !strings.Contains(got, "x://u:<masked>@h") {
			t.Errorf("%s does not mask the password:\n%s", output, got)
		}
	}
}

// A reader of notifications may be unable to read the Secret, and must not learn that a guess is right.
func TestNotificationsAreMaskedOnlyByFormat(t *testing.T) {
	w := newWatched()
	p := w.pod("web")
	w.objects = append(w.objects, importVariables(p, map[string]string{"A": "sunshine"}))
	w.says[api.KeyOf(p)] = why.Stuck("Test", "tried sunshine and x://u:daylight@h")
	got := checkProblems(t, w.serve(t), api.KeyOf(p)).Problems
	if want := "pod web tried sunshine and x://u:<masked>@h"; len(got) != 1 || got[0].Text != want {
		t.Errorf("got %+v, want %q", got, want)
	}
}
