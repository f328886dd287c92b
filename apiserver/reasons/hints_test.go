package reasons_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/messages"
)

// A hint is what "troupe why" remarks on an app that seems to work. newWatched (problems_test.go) is a fake cluster as
// an administrator sees it. w.pod adds a ready pod, whose log is w.log.

// hintsOf returns the codes in the list of the namespace, none of which may be a problem.
func hintsOf(t *testing.T, w *watched) (codes string) {
	t.Helper()
	list, err := w.serve(t).ListReasons(t.Context(), &messages.ListReasons{Namespace: "team"})
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range list.Reasons {
		if codes += rootcause.Of(r).Code; r.Severity != messages.Severity_SEVERITY_INFO {
			t.Errorf("a hint is a problem: %v", r)
		}
	}
	return codes
}

// "|" separates lines. An error of the last 10 minutes counts if it ends the log, or has occurred twice in the last 3
// minutes. A missing favicon and harmless uses of words such as "failed" are not errors.
func TestErrorsInTheLogOfAReadyPod(t *testing.T) {
	for _, c := range []struct {
		lines string
		age   time.Duration
		shown bool
	}{
		{"FATAL: password authentication failed|retrying|FATAL: password authentication failed|retrying", 0, true},
		{"started|java.net.ConnectException: db", 5 * time.Minute, true},
		{`{"level":"error","msg":"x"}`, 0, true},
		{`msg=sync err="no route"`, 0, true},
		{"accept: too many open files", 0, true},
		{`[error] open() failed, request: "GET /app.js HTTP/1.1"`, 0, true},
		{`[error] open() failed, request: "GET /favicon.ico HTTP/1.1"`, 0, false},
		{"connection refused|connected", 0, false},
		{"connection refused|connection refused|connected", 5 * time.Minute, false},
		{"connection refused", time.Hour, false},
		{`12 passed, 0 failed|done err=nil|{"error":"","failed":0}|GET /error HTTP/1.1" 200 5|writing to /var/log/error.log`, 0, false},
	} {
		w := newWatched()
		w.pod("app")
		for line := range strings.SplitSeq(c.lines, "|") {
			w.log += time.Now().Add(-c.age).Format(time.RFC3339Nano) + " " + line + "\n"
		}
		if got := hintsOf(t, w); (got == "ErrorsInLog") != c.shown {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

// Kubernetes expands only $(NAME), and in env only from earlier variables. $$ is a deliberate escape, Services define
// *_SERVICE_HOST, and $NAME or ${NAME} needs a shell.
func TestVariablesThatAreNotExpanded(t *testing.T) {
	for _, c := range []struct {
		env, command string
		shown        bool
	}{
		{"URL=x$(PASS) PASS=1", "app", true},
		{"PASS=1 URL=x$(PASS)", "app $(URL) $(DB_SERVICE_HOST)", false},
		{"URL=x$$(PASS) PASS=1", "app", false},
		{"PATH=$PATH:/opt", "app", true},
		{"PASS=1", "app ${PASS}", true},
		{"PASS=1", "sh -c ${PASS}$(date)", false},
	} {
		w := newWatched()
		container := &w.pod("app").Spec.Containers[0]
		container.Command = strings.Fields(c.command)
		for variable := range strings.FieldsSeq(c.env) {
			name, value, _ := strings.Cut(variable, "=")
			container.Env = append(container.Env, corev1.EnvVar{Name: name, Value: value})
		}
		if got := hintsOf(t, w); (got == "VariableNotExpanded") != c.shown {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestANewlineInASecretIsShownOnlyToItsReaders(t *testing.T) {
	w := newWatched()
	p, secret := w.pod("app"), &corev1.Secret{ObjectMeta: meta("team", "db"), Data: map[string][]byte{"password": []byte("x\n")}}
	p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "db"}}}}
	w.objects = append(w.objects, secret)
	if got := hintsOf(t, w); got != "TrailingNewline" {
		t.Errorf("an administrator gets %q", got)
	}
	// The user of expectVerdict (workloads_test.go) cannot read Secrets. "OK OK" is the severity and the code.
	expectVerdict(t, "OK OK", nil, p, secret)
}

func TestAStatefulSetThatNamesTheWrongService(t *testing.T) {
	for name, want := range map[string]string{"db": "NoPodNames", "db-headless": ""} {
		w := newWatched()
		set := &appsv1.StatefulSet{ObjectMeta: meta("team", "db"), Spec: appsv1.StatefulSetSpec{Replicas: new(int32(1)), ServiceName: name}}
		p := w.pod("db-0")
		setController(p, set, "StatefulSet")
		w.objects = append(w.objects, set, &corev1.Service{ObjectMeta: meta("team", "db-headless"), Spec: corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Selector: p.Labels}})
		if got := hintsOf(t, w); got != want {
			t.Errorf("with serviceName %s: got %q, want %q", name, got, want)
		}
	}
}
