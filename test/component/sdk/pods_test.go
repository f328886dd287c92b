package sdk_test

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/podrestart"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/sdk"
)

// reportRunning writes the status of the pod web, as its node would.
func reportRunning(t *testing.T, c *sdk.Client, restarts int32) {
	t.Helper()
	pods := sdk.For[*corev1.Pod](c).Namespace("default")
	p := must.Get(pods.Get(t.Context(), "web", metav1.GetOptions{}))(t)
	p.Status.Phase = corev1.PodRunning
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{
		Name: "c", ContainerID: "containerd://1", RestartCount: restarts, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
	}}
	must.Get(pods.UpdateStatus(t.Context(), p, metav1.UpdateOptions{}))(t)
}

func TestARepeatedRestartTakesEffectOnce(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	s.Must(pod("web"))
	if _, err := c.RestartPod(t.Context(), "default", "web", sdk.RestartOptions{}); !errors.Is(err, sdk.ErrConflict) {
		t.Errorf("before the pod's start: got %v, want ErrConflict", err)
	}
	reportRunning(t, c, 0)
	for range 2 {
		restart := must.Get(c.RestartPod(sdk.WithID(t.Context(), "once"), "default", "web", sdk.RestartOptions{}))(t)
		if got := restart.Containers(); !slices.Equal(got, []string{"c"}) {
			t.Errorf("got the containers %q, want c", got)
		}
		reportRunning(t, c, 1)
		if record := podrestart.RecordOf(must.Get(restart.Wait(t.Context()))(t)); record.Serial != 1 {
			t.Errorf("got %+v, want one request", record)
		}
	}
}

// These are an older server's responses to an administrator and to another user.
func TestAnOlderServerDoesNotSupportRestarts(t *testing.T) {
	t.Parallel()
	for _, refusal := range []error{
		status.Error(codes.NotFound, "Troupe does not have pods/restart (v1)"),
		status.Error(codes.PermissionDenied, `pods "web" is forbidden: User "ann" cannot create resource "pods/restart"`),
	} {
		socket := filepath.Join(t.TempDir(), "s")
		stubAgent{create: func(context.Context) error { return refusal }}.listen(t, socket)
		if _, err := dial(t, socket).RestartPod(t.Context(), "default", "web", sdk.RestartOptions{}); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("got %v, want ErrUnsupported", err)
		}
	}
}

func TestAnEvictionRespectsTheBudget(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	s.Must(pod("web"))
	reportRunning(t, c, 0)
	budgets := sdk.For[*policyv1.PodDisruptionBudget](c).Namespace("default")
	budget := must.Get(budgets.Create(t.Context(), &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec:       policyv1.PodDisruptionBudgetSpec{MinAvailable: new(intstr.FromInt32(1)), Selector: &metav1.LabelSelector{}},
	}, metav1.CreateOptions{}))(t)
	for allowed, want := range []error{sdk.ErrTooManyRequests, nil} {
		budget.Status = policyv1.PodDisruptionBudgetStatus{ObservedGeneration: budget.Generation, DisruptionsAllowed: int32(allowed)}
		budget = must.Get(budgets.UpdateStatus(t.Context(), budget, metav1.UpdateOptions{}))(t)
		if err := c.EvictPod(t.Context(), "default", "web", metav1.DeleteOptions{}); !errors.Is(err, want) {
			t.Errorf("with %d disruptions allowed: got %v, want %v", allowed, err, want)
		}
	}
	if err := c.EvictPod(t.Context(), "default", "web", metav1.DeleteOptions{}); !errors.Is(err, sdk.ErrNotFound) {
		t.Errorf("after the eviction: got %v, want ErrNotFound", err)
	}
}

func TestWaitJobReturnsTheOutcome(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	for name, outcome := range map[string]batchv1.JobConditionType{"complete": batchv1.JobComplete, "failed": batchv1.JobFailed} {
		job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: name}}
		job.Spec.Template.Spec = pod(name).Spec
		job.Spec.Template.Spec.RestartPolicy = corev1.RestartPolicyNever
		job = must.Get(sdk.For[*batchv1.Job](c).Namespace("default").Create(t.Context(), job, metav1.CreateOptions{}))(t)
		job.Status.Conditions = []batchv1.JobCondition{{Type: outcome, Status: corev1.ConditionTrue}}
		s.Change(command.Change{Op: command.Update, Key: api.KeyOf(job), UID: job.UID, Version: api.VersionOf(job), Object: job})
	}
	for name, want := range map[string]error{"complete": nil, "failed": sdk.ErrJobFailed, "missing": sdk.ErrNotFound} {
		if _, err := c.WaitJob(t.Context(), "default", name); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", name, err, want)
		}
	}
}
