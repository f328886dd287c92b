package reasons_test

import (
	"context"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/messages"
)

// These tests check the advice of "troupe why". newWatched (problems_test.go) is a fake cluster with one node, and
// w.pod adds a ready pod with the container c to the namespace team. w.log is every container's log, w.says has what
// the controllers report, and w.dial(pod, host, address, result, time) records a connection attempt.

// expectAdvice checks whether the root cause, the next step or the notes of o contain text.
func (w *watched) expectAdvice(t *testing.T, o api.Object, text string, want bool) {
	t.Helper()
	key := api.KeyOf(o)
	r, err := w.serve(t).GetReason(t.Context(), &messages.GetReason{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name})
	if err != nil {
		t.Fatal(err)
	}
	got := rootcause.Text(r) + r.NextStep
	for _, note := range r.Notes {
		got += note.Subject + " " + note.Text
	}
	if strings.Contains(got, text) != want {
		t.Errorf("%q: want present %t in %v", text, want, r)
	}
}

// observe makes the node report r as its only measurement, about p.
func (w *watched) observe(p *corev1.Pod, r *messages.Reason) {
	w.observer = func(context.Context) ([]*messages.Observation, error) {
		return []*messages.Observation{why.Observation(api.KeyOf(p), p.UID, why.Of("it", r))}, nil
	}
}

// killedPod adds a pod whose container started 2 minutes ago and has just exited with code 137.
func (w *watched) killedPod(name string) *corev1.Pod {
	p := w.pod(name)
	p.Status.ContainerStatuses[0] = corev1.ContainerStatus{Name: "c", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 137, StartedAt: minutesAgo(2), FinishedAt: minutesAgo(0)}}}
	return p
}

func TestALoggedMistakeDoesNotExplainALackOfMemory(t *testing.T) {
	for reason, advised := range map[string]bool{"Error": true, "OOMKilled": false} {
		w := newWatched()
		p := w.killedPod("app")
		p.Status.ContainerStatuses[0].State.Terminated.Reason = reason
		w.log = time.Now().Format(time.RFC3339Nano) + " bind: permission denied\n"
		w.expectAdvice(t, p, "privileged port", advised)
	}
}

func TestALoggedErrorIsPreferredToItsFailedRequest(t *testing.T) {
	w := newWatched()
	for _, line := range []string{"error: no database", `"GET / HTTP/1.1" 502 1`} {
		w.log += time.Now().Format(time.RFC3339Nano) + " " + line + "\n"
	}
	w.expectAdvice(t, w.pod("app"), "no database", true)
}

func TestAnEmptyVolumeCountsOnlyForAReadyPod(t *testing.T) {
	for _, ready := range []bool{true, false} {
		w := newWatched()
		p := w.pod("app")
		p.Status.ContainerStatuses[0].Ready = ready
		w.observe(p, why.Waiting("VolumeEmpty", "is empty"))
		w.expectAdvice(t, p, "is empty", ready)
	}
}

// The advice applies only if the name that was not found would resolve to the unready pod db-0 of the Service db.
func TestTheNameOfAnUnreadyPeer(t *testing.T) {
	for name, want := range map[string]bool{"db-0.db": true, "db-0.db.team.svc": true, "db-9.db": false, "db-0.bd": false} {
		w := newWatched()
		p, peer := w.pod("app"), w.killedPod("db-0")
		peer.Spec.Subdomain = "db"
		w.objects = append(w.objects, &corev1.Service{ObjectMeta: meta("team", "db"), Spec: corev1.ServiceSpec{Selector: peer.Labels}})
		w.dial(p, name, "", graph.NameNotFound, time.Now())
		w.expectAdvice(t, p, "publishNotReadyAddresses", want)
	}
}

func TestEvictionsAndDeadlinesHaveTheirOwnNextStep(t *testing.T) {
	w := newWatched()
	p, job := w.killedPod("app"), &batchv1.Job{ObjectMeta: meta("team", "job")}
	p.Status.Phase, p.Status.Reason = corev1.PodFailed, api.ReasonEvicted
	w.objects = append(w.objects, job)
	w.says[api.KeyOf(p)] = why.As(catalog.Evicted, why.Done("has terminated"))
	w.says[api.KeyOf(job)] = why.As(catalog.DeadlineExceeded, why.Stuck("JobFailed", "has failed"))
	w.expectAdvice(t, p, "caused the eviction", true)
	w.expectAdvice(t, job, "activeDeadlineSeconds", true)
}

// A pod that has been unready for 3 minutes was never ready in this run of 2 minutes, so it may need a startupProbe.
// One that became unready a minute ago had finished starting.
func TestALivenessKillDuringStartup(t *testing.T) {
	for unreadyFor, want := range map[int]bool{3: true, 1: false} {
		w := newWatched()
		p := w.killedPod("app")
		p.Spec.Containers[0].LivenessProbe, p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{}, &corev1.Probe{}
		p.Status.Conditions[0].Status, p.Status.Conditions[0].LastTransitionTime = corev1.ConditionFalse, minutesAgo(unreadyFor)
		w.objects = append(w.objects, &corev1.Event{
			ObjectMeta: meta("team", "app.1"), InvolvedObject: corev1.ObjectReference{UID: p.UID, FieldPath: "spec.containers{c}"},
			Reason: "Killing", Message: "Container c failed liveness probe", LastTimestamp: metav1.Now(),
		})
		w.expectAdvice(t, p, "startupProbe", want)
	}
}

func TestAnEarlierStopDoesNotHideAFailedStart(t *testing.T) {
	w := newWatched()
	p := w.pod("app")
	c := &p.Status.ContainerStatuses[0]
	c.RestartCount = 3
	c.State.Running.StartedAt = minutesAgo(0)
	c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{
		ExitCode: 128, Reason: "StartError", StartedAt: metav1.Unix(0, 0), FinishedAt: minutesAgo(0),
	}
	w.objects = append(w.objects, &corev1.Event{
		ObjectMeta: meta("team", "app.1"), InvolvedObject: corev1.ObjectReference{UID: p.UID, FieldPath: "spec.containers{c}"},
		Reason: "Killing", Message: "Container c definition changed, will be restarted", LastTimestamp: minutesAgo(1),
	})
	w.expectAdvice(t, p, "code 128 (StartError)", true)
}

func TestAFailingPodThatSharesAPVCWithAnOldPod(t *testing.T) {
	for _, revision := range []string{"old", "new"} {
		w := newWatched()
		failing := w.killedPod("web-a")
		for p, hash := range map[*corev1.Pod]string{failing: "new", w.pod("web-b"): revision} {
			p.Labels["pod-template-hash"], p.OwnerReferences = hash, []metav1.OwnerReference{{Kind: "ReplicaSet", Name: "web-" + hash, Controller: new(true)}}
			p.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
		}
		w.expectAdvice(t, failing, "Recreate", revision == "old")
	}
}

func TestAScheduleWithHoursButNoMinute(t *testing.T) {
	for schedule, want := range map[string]bool{"* 3 * * *": true, "* */6 * * *": true, "* * * * *": false, "0 3 * * *": false, "@daily": false} {
		w, cron := newWatched(), &batchv1.CronJob{ObjectMeta: meta("team", "backup"), Spec: batchv1.CronJobSpec{Schedule: schedule}}
		cron.CreationTimestamp, w.objects = metav1.Now(), append(w.objects, cron)
		w.expectAdvice(t, cron, "every minute", want)
	}
}

// The Secret changed 5 minutes ago. A container that has run for 9 minutes may still use the old certificate, unlike
// one that started a minute ago.
func TestHintsAfterAChangeOfASecret(t *testing.T) {
	change := func(minutes int, field string) []*messages.PastChange {
		return []*messages.PastChange{{Time: why.Time(minutesAgo(minutes).Time), Author: &messages.Author{User: "ann"}, Fields: []*messages.FieldChange{{Path: field, Secret: true}}}}
	}
	for running, want := range map[int]bool{9: true, 1: false} {
		w, p := newWatched(), podRunningFor(running)
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "tls"}}}}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/tls"}}
		w.objects = append(w.objects, p, &corev1.Secret{ObjectMeta: meta("team", "tls"), Data: map[string][]byte{"tls.crt": {1}}})
		w.changes = map[string][]*messages.PastChange{"tls": change(5, "data[tls.crt]")}
		w.expectAdvice(t, p, "old certificate", want)
		w.expectAdvice(t, p, "secret tls was changed by", want)
	}
}

// w.workload adds the pod app-x and then its ReplicaSet. Notifications (checkProblems) must give the same next step.
func TestNextStepsNameThePod(t *testing.T) {
	for code, want := range map[why.Code]string{
		catalog.CrashLoopBackOff: `"troupe logs app-x -n team -c c --previous"`,
		"ContainerFailed":        `"troupe logs app-x -n team -c c"`,
		"InitContainerRunning":   `"troupe logs app-x -n team -c c"`,
		"ServiceNotFound":        "Create the Service",
	} {
		w := newWatched()
		cause := why.OfContainer("c", why.Stuck(code, "fails"))
		cause.Severity = severityError // as when it is overdue
		w.workload("app", why.For(why.Waiting("NotReady", "is not ready"), cause))
		w.expectAdvice(t, w.objects[len(w.objects)-1], want, true)
		if found := checkProblems(t, w.serve(t)).Problems; len(found) != 1 || !strings.Contains(found[0].NextStep, want) {
			t.Errorf("%s: got %+v, want %s", code, found, want)
		}
	}
}
