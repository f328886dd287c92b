package dashboard_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/messages"
)

// newWorld (world_test.go) is an empty fake cluster, and w.pod is ready. w.why sets the reason that "troupe why" gives
// for an object. why.Waiting is informational and why.Stuck an error, unless why.Warn grades them as a warning. The CSS
// class "poor" is the colour of a warning, and "busy" that of information. shows requires its texts in order.

func TestColoursComeFromSeverity(t *testing.T) {
	for _, r := range []*messages.Reason{why.Waiting("NotListening", "is slow"), why.Stuck("NotListening", "is slow")} {
		w := newWorld(t)
		w.put(w.node("n1", corev1.ConditionTrue), w.pod("default", "a", "n1", nil))
		r.Notes = []*messages.Reason{why.Of("its image", why.Done("changed"))}
		w.why["pods/default/a"] = why.Warn(r)
		for _, path := range []string{"pods", "pods?q=warning", "object?of=pods/default/a", "object?of=nodes/n1"} {
			shows(t, w.get(path).Body.String(), `state poor"><i></i>Warning`, "is slow")
		}
		shows(t, text(w.get("object?of=pods/default/a").Body.String()), "Note: its image changed", "Next step:")
	}
}

func TestAReadyPodWithAHintIsRunning(t *testing.T) {
	w := newWorld(t)
	w.put(w.node("n1", corev1.ConditionTrue), w.pod("default", "a", "n1", nil))
	w.why["pods/default/a"] = why.Waiting("Test", "has outdated variables")
	shows(t, w.get("pods").Body.String(), `state busy"><i></i>Running`, "outdated variables")
}

func TestAServiceWithAHintIsNotWaiting(t *testing.T) {
	for code, want := range map[why.Code]string{catalog.ConnectionsFail: "Ready", catalog.NoReadyEndpoints: "Waiting"} {
		w := newWorld(t)
		service := &corev1.Service{}
		service.Namespace, service.Name = "default", "metrics"
		w.put(service)
		w.why["services/default/metrics"] = why.Waiting(code, "has a reason")
		w.why["services/default/metrics"].Severity = messages.Severity_SEVERITY_INFO
		shows(t, w.get("services").Body.String(), `state busy"><i></i>`+want, "has a reason")
	}
}

// withReason adds a reason to the result of ListReasons.
type withReason struct {
	grpc.ClientConnInterface
	reason *messages.Reason
}

func (c withReason) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	err := c.ClientConnInterface.Invoke(ctx, method, request, response, options...)
	if list, ok := response.(*messages.ReasonList); ok {
		list.Reasons = append(list.Reasons, c.reason)
	}
	return err
}

// The cluster counts as one problem, but both causes are shown. w.crawl returns all linked pages by path; "" is the
// overview.
func TestTheOverviewShowsEachProblemOfTheCluster(t *testing.T) {
	w := newWorld(t)
	r := why.For(why.Of("cluster", why.Waiting("ClusterDegraded", "needs attention")), why.Of("the CA", why.Stuck("Test", "expires")), why.Of("the state backup", why.Stuck("Test", "is late")))
	for _, c := range r.Causes {
		c.Subject = c.Name
	}
	r.Severity = messages.Severity_SEVERITY_ERROR
	r.NextStep = "rotate the CA"
	w.page.Calls = withReason{w.page.Calls, r}
	shows(t, text(w.crawl(admin)[""]), "1 problem", "Stuck Cluster", "the CA expires", "the state backup is late", "Next step: rotate the CA")
}

// Control characters, noncharacters, invalid UTF-8 and very long text must break no page. "Cannot " and "unknown
// status" are how a page reports a failed query.
func TestPagesShowAnyText(t *testing.T) {
	for _, odd := range []string{"\u0080\u0099", "\x7f\x00\x1b", "\ufffe\uffff\u0085\u2028", "\xff\xed\xa0\x80", strings.Repeat("€", 30_000)} {
		odd = "before" + odd
		w := newWorld(t)
		pod := waits(w.pod("default", "a", "n1", nil), "CrashLoopBackOff", odd, w.ago(time.Hour))
		pod.Status.ContainerStatuses[0].LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, Message: odd}
		pod.UID, pod.Annotations, w.logs["a/main"] = "u", map[string]string{"note": odd}, odd+"\n"+odd+"\n"
		w.logs["a/main/previous"] = odd
		w.put(w.node("n1", corev1.ConditionTrue), pod, &corev1.ConfigMap{ObjectMeta: named("default", "text"), Data: map[string]string{"k": odd}},
			&corev1.Event{ObjectMeta: named("default", "e"), Type: "Warning", Reason: odd, Message: odd, LastTimestamp: w.ago(0), InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: "a", UID: "u"}})
		for path, page := range w.crawl(admin) {
			if !utf8.ValidString(page) || strings.Contains(page, "Cannot ") || strings.Contains(page, "unknown status") {
				t.Errorf("%.20q breaks %s: %.500s", odd, path, text(page))
			}
		}
		shows(t, w.get("object?of=configmaps/default/text").Body.String(), "Full object", "before")
		for _, path := range []string{"?ns=", "pods?ns=", "pods?q=on:", "changes?q=ns:", "find?q=", "trace?of=pods/default/", "object?of=pods/default/", "actors?at=", "logs?of=pods/default/a&container="} {
			if a := w.get(path + escaped(odd)); a.Code >= http.StatusInternalServerError || !utf8.Valid(a.Body.Bytes()) {
				t.Errorf("%s%.20q: status %d", path, odd, a.Code)
			}
		}
	}
}

func TestAnUnknownStatusIsNotCountedAsAProblem(t *testing.T) {
	w := newWorld(t)
	d, set := w.deployment("web", 1, 0)
	w.put(w.node("n1", corev1.ConditionTrue), d, set)
	w.why["deployments.apps/default/web"] = why.Silent(catalog.StatusUnknown, "has an unknown status")
	shows(t, text(w.get("").Body.String()), "No problems in the examined objects", "status of 1 object could not be determined", "Unknown web")
}

func TestAMutedProblemIsListedAsMuted(t *testing.T) {
	w := newWorld(t)
	pod := waits(w.pod("default", "a", "n1", nil), "ErrImagePull", "not found", w.ago(time.Hour))
	pod.Annotations = map[string]string{"troupe.sh/mute": "*"}
	w.put(w.node("n1", corev1.ConditionTrue), pod)
	shows(t, w.get("").Body.String(), "1 problem", "not found", ">muted<")
}

func TestAWorkloadsPageStartsWithTheCauseAndOffersCommands(t *testing.T) {
	w := busyWorld(t)
	w.why["deployments.apps/default/web"] = why.For(why.Waiting("Test", "is complete"), why.Of("its app", why.Stuck("Test", "cannot connect")))
	page := text(w.get("object?of=deployments.apps/default/web").Body.String())
	shows(t, page, "web Warning Cause", "its app cannot connect", "deployment web is complete Warning its app",
		"troupe why deployment/web -n default --evidence", "troupe rollout undo deployment/web -n default", "troupe rollout restart deployment/web -n default")
	omits(t, page, "Warning deployment web")
	omits(t, w.get("object?of=cronjobs.batch/shop/nightly").Body.String(), "troupe rollout")
}

func TestARolledBackWorkloadOffersNoRollbackToTheFailedRevision(t *testing.T) {
	w := newWorld(t)
	d, _ := w.deployment("web", 1, 1)
	d.Annotations = map[string]string{rollouts.RolledBackAnnotation: rollouts.Rollback{Cause: "its pod crashes"}.Annotation()}
	w.put(d)
	page := w.get("object?of=deployments.apps/default/web").Body.String()
	shows(t, page, "troupe rollout restart")
	omits(t, page, "troupe rollout undo")
}

// The pod gets a password from a Secret, and repeats it wherever it can.
func TestEveryPageMasksACopyOfASecret(t *testing.T) {
	const password = "pw81kq7Zr4455"
	said := "rejected " + password
	w := newWorld(t)
	pod := waits(w.pod("default", "a", "n1", nil), "CrashLoopBackOff", "back-off", w.ago(time.Hour))
	pod.UID = "u"
	pod.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "db"}}}}
	pod.Status.Conditions[1].Message = said
	pod.Status.ContainerStatuses[0].LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, Message: said}
	w.logs["a/main"] = said + "\n"
	w.span("n1", "node/pods/default.a", "start container", 1, 0, 0, 0, 10, "pods/default/a")
	w.spans[0].Error = said
	w.changed(time.Minute, api.KeyOf(pod), messages.PastVerb_PAST_VERB_CHANGED, &messages.Author{User: "ann"}, &messages.FieldChange{Path: "metadata.annotations.note", New: &said})
	w.put(w.node("n1", corev1.ConditionTrue), pod, &corev1.Namespace{ObjectMeta: named("", "default")},
		&corev1.Secret{ObjectMeta: named("default", "db"), Data: map[string][]byte{"PASSWORD": []byte(password)}},
		&corev1.Event{ObjectMeta: named("default", "e"), Message: said, InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: "a", UID: "u"}})
	for _, page := range w.crawl(admin) {
		omits(t, page, password)
	}
	for _, path := range []string{"trace?of=pods/default/a", "changes?q=rejected"} {
		shows(t, w.get(path).Body.String(), "rejected &lt;masked&gt;")
	}
	// Masking would confirm a guess of a Secret that the user cannot read.
	shows(t, w.getAs(w.grant("dev", "default", "pods", "pods/log"), "logs?of=pods/default/a").Body.String(), said)
}

// The cause is longer than the first line of "troupe why", which would end at the semicolon.
func TestACauseIsShownInFull(t *testing.T) {
	cause := "cannot mount its volume: " + strings.Repeat("the server refuses the export, ", 4) + "and so on; the last word is the important one"
	w := newWorld(t)
	w.put(w.node("n1", corev1.ConditionTrue), waits(w.pod("default", "a", "n1", nil), "ContainerCreating", "", w.ago(time.Hour)))
	w.why["pods/default/a"] = why.Stuck("Test", "%s", cause)
	for path, before := range map[string]string{
		"": "<summary>", "pods": "<small>", "object?of=pods/default/a": `"headline">`, "app?of=pods/default/a": `"headline">`,
	} {
		shows(t, w.get(path).Body.String(), before+"pod a "+cause)
	}
}
