package reasons_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/messages"
)

func minutesAgo(n int) metav1.Time {
	return metav1.NewTime(time.Now().Add(-time.Duration(n) * time.Minute))
}

// expectVerdict checks the severity and the root cause of the first object, alone and in the list. Its user cannot read
// Secrets. want is "SEVERITY CODE", as "troupe why" reports them. actor is the report of the object's controller; nil
// means "is ready".
func expectVerdict(t *testing.T, want string, actor *messages.Reason, objects ...api.Object) {
	t.Helper()
	key := api.KeyOf(objects[0])
	s := serve(t, []string{"pods", "configmaps", "statefulsets", "daemonsets", "jobs", "cronjobs"}, map[string]*messages.Reason{key.Name: actor}, objects...)
	isWanted := func(r *messages.Reason) bool {
		return strings.TrimPrefix(r.Severity.String(), "SEVERITY_")+" "+rootcause.Of(r).Code == want
	}
	if r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name}); err != nil || !isWanted(r) {
		t.Errorf("want %s: %v, %v", want, r, err)
	}
	list, err := s.ListReasons(t.Context(), &messages.ListReasons{Namespace: key.Namespace})
	if err != nil || !slices.ContainsFunc(list.Reasons, isWanted) && (want != "OK OK" || len(list.Reasons) > 0) {
		t.Errorf("want %s in the list: %v, %v", want, list, err)
	}
}

func podRunningFor(minutes int) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: meta("team", "app"), Spec: corev1.PodSpec{NodeName: "n1", RestartPolicy: corev1.RestartPolicyAlways, Containers: []corev1.Container{{Name: "c"}}}}
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: minutesAgo(minutes)}}
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: minutesAgo(minutes)}}}}
	return p
}

// restarted takes the restart count, the exit code, and the minutes of the last and the current run. Two restarts are a
// warning and three an error, unless the last run lasted an hour or the current one is stable. A ready container is
// stable after twice its last run (at least 2 minutes) or ten times that run (at least 30 seconds), whichever comes
// first. A harmless restart is forgotten after 10 minutes.
func TestOnlyRepeatedRestartsAreAProblem(t *testing.T) {
	restarted := func(count, code int32, ran, running int) *corev1.Pod {
		p := podRunningFor(running)
		c := &p.Status.ContainerStatuses[0]
		c.RestartCount, c.LastTerminationState.Terminated = count, &corev1.ContainerStateTerminated{ExitCode: code, StartedAt: minutesAgo(ran + running), FinishedAt: minutesAgo(running)}
		return p
	}
	expectVerdict(t, "INFO ContainerRestarted", nil, restarted(1, 1, 1, 0))
	expectVerdict(t, "WARNING ContainerRestarted", nil, restarted(2, 1, 1, 0))
	expectVerdict(t, "ERROR ContainerRestarted", nil, restarted(5, 1, 30, 20))
	expectVerdict(t, "INFO ContainerRestarted", nil, restarted(5, 1, 600, 0))
	expectVerdict(t, "INFO ContainerRestarted", nil, restarted(5, 1, 0, 5))
	expectVerdict(t, "INFO ContainerRestarted", nil, restarted(5, 0, 30, 1)) // a worker with a time limit
	expectVerdict(t, "INFO ContainerRestarted", nil, restarted(3, 1, 0, 1))  // it failed only at startup
	expectVerdict(t, "OK OK", nil, restarted(5, 1, 0, 11))
	slowStart := restarted(3, 1, 0, 1)
	exit := slowStart.Status.ContainerStatuses[0].LastTerminationState.Terminated
	exit.StartedAt.Time = exit.FinishedAt.Add(-5 * time.Second)
	expectVerdict(t, "INFO ContainerRestarted", nil, slowStart)

	// Six pods with a single restart must not hide the seventh, which has two.
	set := &appsv1.StatefulSet{ObjectMeta: meta("team", "db"), Spec: appsv1.StatefulSetSpec{Replicas: new(int32)}}
	objects := []api.Object{set}
	for i, count := range []int32{1, 1, 1, 1, 1, 1, 2} {
		p := restarted(count, 1, 1, 0)
		p.ObjectMeta = meta("team", "db-"+string(rune('0'+i)))
		p.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("StatefulSet"))}
		objects = append(objects, p)
	}
	expectVerdict(t, "WARNING ContainerRestarted", nil, objects...)
}

// A failed pod with restartPolicy Never is listed for 10 minutes. One that should keep running stays listed.
func TestAFailedOneOffPodLeavesTheList(t *testing.T) {
	failed := func(policy corev1.RestartPolicy, minutes int) *corev1.Pod {
		p := podRunningFor(minutes)
		p.Spec.RestartPolicy, p.Status.Phase, p.Status.Conditions[0].Status = policy, corev1.PodFailed, corev1.ConditionFalse
		exit := &corev1.ContainerStateTerminated{ExitCode: 2, FinishedAt: minutesAgo(minutes)}
		p.Status.ContainerStatuses[0] = corev1.ContainerStatus{Name: "c", State: corev1.ContainerState{Terminated: exit}}
		return p
	}
	expectVerdict(t, "ERROR ContainerFailed", nil, failed(corev1.RestartPolicyNever, 1))
	expectVerdict(t, "ERROR ContainerFailed", nil, failed(corev1.RestartPolicyAlways, 11))
	s := serve(t, []string{"pods"}, nil, failed(corev1.RestartPolicyNever, 11))
	if list, err := s.ListReasons(t.Context(), &messages.ListReasons{Namespace: "team"}); err != nil || len(list.Reasons) > 0 {
		t.Errorf("want an empty list: %v, %v", list, err)
	}
}

// The limits (rules/overdue.go) are 5 minutes for an init container, 15 for an image pull, and 2 for other steps,
// including termination and scaling. A startup probe adds its own allowance, here 10 minutes.
func TestWaitingTooLongIsAProblem(t *testing.T) {
	unready := func(minutes int) *corev1.Pod {
		p := podRunningFor(minutes)
		p.Status.Conditions[0].Status, p.Status.ContainerStatuses[0].Ready = corev1.ConditionFalse, false
		return p
	}
	waits := func(code why.Code) *messages.Reason {
		return why.For(why.Waiting("NotReady", "is not ready"), why.Of("container c", why.Waiting(code, "waits")))
	}
	expectVerdict(t, "INFO InitContainerRunning", waits("InitContainerRunning"), unready(4))
	expectVerdict(t, "ERROR InitContainerRunning", waits("InitContainerRunning"), unready(6))
	expectVerdict(t, "ERROR NotReadyTooLong", why.Waiting("Mounting", "is Pending"), unready(3))
	expectVerdict(t, "INFO ImagePending", waits("ImagePending"), unready(10))
	expectVerdict(t, "ERROR ImagePending", waits("ImagePending"), unready(16))
	p := unready(9)
	p.Spec.Containers[0].StartupProbe = &corev1.Probe{PeriodSeconds: 10, FailureThreshold: 60}
	expectVerdict(t, "INFO ProbeFailed", waits("ProbeFailed"), p)
	p.DeletionTimestamp = new(minutesAgo(0))
	expectVerdict(t, "INFO Terminating", why.Waiting("Terminating", "is terminating"), p)
	p.DeletionTimestamp = new(minutesAgo(3))
	expectVerdict(t, "ERROR TerminatingTooLong", why.Waiting("Terminating", "is terminating"), p)

	set := &appsv1.StatefulSet{ObjectMeta: meta("team", "db"), Spec: appsv1.StatefulSetSpec{Replicas: new(int32(1))}}
	set.CreationTimestamp = minutesAgo(0)
	expectVerdict(t, "INFO Scaling", why.Waiting("Scaling", "has 0 pods"), set)
	set.CreationTimestamp = minutesAgo(3)
	expectVerdict(t, "WARNING PodsMissing", why.Waiting("Scaling", "has 0 pods"), set)
	expectVerdict(t, "INFO NoMatchingNode", nil, &appsv1.DaemonSet{ObjectMeta: meta("team", "agent")})
	surplus := &appsv1.DaemonSet{ObjectMeta: meta("team", "agent"), Status: appsv1.DaemonSetStatus{DesiredNumberScheduled: 1, CurrentNumberScheduled: 1}}
	expectVerdict(t, "INFO Scaling", why.Waiting("Scaling", "has 2 pods, desired 1"), surplus)
}

func TestMissingConfigurationOfARunningPod(t *testing.T) {
	p, name := podRunningFor(1), corev1.LocalObjectReference{Name: "settings"}
	p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: name}}}
	expectVerdict(t, "OK OK", nil, p) // the user cannot learn whether the Secret exists
	p.Spec.Containers[0].Env = []corev1.EnvVar{{ValueFrom: &corev1.EnvVarSource{ConfigMapKeyRef: &corev1.ConfigMapKeySelector{LocalObjectReference: name, Key: "a"}}}}
	expectVerdict(t, "WARNING ConfigMissing", nil, p)
	expectVerdict(t, "WARNING ConfigMissing", nil, p, &corev1.ConfigMap{ObjectMeta: meta("team", "settings")})
	expectVerdict(t, "OK OK", nil, p, &corev1.ConfigMap{ObjectMeta: meta("team", "settings"), Data: map[string]string{"a": ""}})
	// The owner's template no longer refers to the ConfigMap, so the pod's replacement will not need it.
	updated := &appsv1.StatefulSet{ObjectMeta: meta("team", "db"), Spec: appsv1.StatefulSetSpec{Replicas: new(int32)}}
	p.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(updated, appsv1.SchemeGroupVersion.WithKind("StatefulSet"))}
	expectVerdict(t, "OK OK", nil, p, updated)
}

// hourly takes the minutes since the last start and the last success, and the number of active Jobs. A start 70 minutes
// ago means a missed run. A success 69 minutes ago belongs to the previous run, and one 189 minutes ago leaves two runs
// without success.
func TestACronJobWorksIfItsLastDueRunSucceeded(t *testing.T) {
	hourly := func(started, succeeded, active int) *batchv1.CronJob {
		return &batchv1.CronJob{
			ObjectMeta: meta("team", "report"), Spec: batchv1.CronJobSpec{Schedule: "@every 1h"},
			Status: batchv1.CronJobStatus{LastScheduleTime: new(minutesAgo(started)), LastSuccessfulTime: new(minutesAgo(succeeded)), Active: make([]corev1.ObjectReference, active)},
		}
	}
	expectVerdict(t, "OK OK", nil, hourly(10, 9, 0))
	expectVerdict(t, "OK OK", nil, hourly(10, 69, 1))
	expectVerdict(t, "WARNING RunMissed", nil, hourly(70, 69, 0))
	expectVerdict(t, "ERROR RunFailed", nil, hourly(10, 69, 0))
	expectVerdict(t, "WARNING RunUnfinished", nil, hourly(10, 189, 1))
	cron := hourly(70, 69, 0)
	// The CronJob was edited after the run was due, so its schedule may be new.
	cron.ManagedFields = []metav1.ManagedFieldsEntry{{Time: new(minutesAgo(5))}}
	expectVerdict(t, "OK OK", nil, cron)
	cron.Spec.Schedule = "0 0 31 2 *"
	expectVerdict(t, "WARNING NeverScheduled", nil, cron)
	cron.Spec.Suspend = new(true)
	expectVerdict(t, "INFO Suspended", nil, cron)

	cron = hourly(10, 9, 0)
	job := &batchv1.Job{ObjectMeta: meta("team", "report-1")}
	job.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(cron, batchv1.SchemeGroupVersion.WithKind("CronJob"))}
	job.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobFailed, Status: corev1.ConditionTrue, LastTransitionTime: minutesAgo(69)}}
	s := serve(t, []string{"*"}, map[string]*messages.Reason{job.Name: why.Stuck("JobFailed", "has failed")}, cron, job)
	if list, err := s.ListReasons(t.Context(), &messages.ListReasons{Namespace: "team"}); err != nil || len(list.Reasons) > 0 {
		t.Errorf("a failure before the last success: %v, %v", list, err)
	}
}
