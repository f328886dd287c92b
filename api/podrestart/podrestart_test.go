package podrestart

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
)

// running returns the status of a container after a number of restarts.
func running(name string, restarts int32) corev1.ContainerStatus {
	c := corev1.ContainerStatus{Name: name, RestartCount: restarts, ContainerID: fmt.Sprint(name, restarts)}
	c.State.Running = &corev1.ContainerStateRunning{}
	if restarts > 0 {
		c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ContainerID: fmt.Sprint(name, restarts-1)}
	}
	return c
}

func exited(c corev1.ContainerStatus, code int32) corev1.ContainerStatus {
	c.State = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code, ContainerID: c.ContainerID}}
	return c
}

func waiting(c corev1.ContainerStatus, reason string) corev1.ContainerStatus {
	if c.State.Terminated != nil {
		c.LastTerminationState = c.State
	}
	c.State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}}
	return c
}

// podWith returns a pod with these containers, and an init container named init that has completed.
func podWith(policy corev1.RestartPolicy, statuses ...corev1.ContainerStatus) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web", UID: "u1"}}
	p.Spec = corev1.PodSpec{RestartPolicy: policy, InitContainers: []corev1.Container{{Name: "init"}}}
	p.Status = corev1.PodStatus{ContainerStatuses: statuses, InitContainerStatuses: []corev1.ContainerStatus{exited(running("init", 0), 0)}}
	for _, c := range statuses {
		p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: c.Name})
	}
	return p
}

func request(t *testing.T, p *corev1.Pod) Record {
	t.Helper()
	record := must.Get(Add(p, Options{}))(t)
	metav1.SetMetaDataAnnotation(&p.ObjectMeta, Annotation, record.Annotation())
	return record
}

func TestWhichContainersRestart(t *testing.T) {
	statuses := []corev1.ContainerStatus{
		running("app", 0),
		exited(running("done", 0), 0),
		exited(running("failed", 0), 1),
		waiting(corev1.ContainerStatus{Name: "new"}, "ContainerCreating"),
		waiting(corev1.ContainerStatus{Name: "pull"}, "ImagePullBackOff"),
	}
	for _, c := range []struct {
		policy  corev1.RestartPolicy
		options Options
		want    string
	}{
		{"Always", Options{}, "app done failed pull"},
		{"OnFailure", Options{}, "app failed pull"},
		{"Never", Options{}, "app pull"},
		{"Always", Options{Container: "app", UID: "u1"}, "app"},
		{"Always", Options{Container: "init"}, "container init has finished, and does not run again"},
		{"Always", Options{Container: "new"}, "container new has not started yet"},
		{"Always", Options{Container: "x"}, `unknown container "x": pod web has init, app, done, failed, new, pull`},
		{"Always", Options{UID: "u0"}, errReplaced.Error()},
	} {
		record, err := Add(podWith(c.policy, statuses...), c.options)
		got := strings.Join(record.Selected(), " ")
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%s, %+v: got %q, want %q", c.policy, c.options, got, c.want)
		}
	}
}

func TestARequestedRestartIsNoFailure(t *testing.T) {
	p := podWith("Always", running("app", 2))
	request(t, p)
	record := request(t, p) // while the first is pending, so it adds no restart
	for _, c := range []struct {
		when                string
		status              corev1.ContainerStatus
		unrequested         int32
		explained, complete bool
	}{
		{"stopping", running("app", 2), 2, true, false},
		{"stopped", waiting(exited(running("app", 2), 143), "ContainerCreating"), 2, true, false},
		{"in postStart", waiting(running("app", 3), "ContainerCreating"), 2, true, false},
		{"started", running("app", 3), 2, true, true},
		{"crashed", waiting(exited(running("app", 3), 1), "CrashLoopBackOff"), 2, false, true},
		{"started after the crash", running("app", 4), 3, false, true},
	} {
		p.Status.ContainerStatuses[0] = c.status
		if got := Unrequested(p, &c.status); got != c.unrequested {
			t.Errorf("%s: %d unrequested restarts, want %d", c.when, got, c.unrequested)
		}
		if got := ExplainsLastExit(p, &c.status); got != c.explained {
			t.Errorf("%s: ExplainsLastExit is %t, want %t", c.when, got, c.explained)
		}
		if obstacle := must.Get(record.Progress(p))(t); (obstacle == "") != c.complete {
			t.Errorf("%s: got the obstacle %q, want complete to be %t", c.when, obstacle, c.complete)
		}
	}
}

func TestARestartThatCannotHappenFails(t *testing.T) {
	for name, change := range map[string]func(*corev1.Pod){
		"replaced":           func(p *corev1.Pod) { p.UID = "u2" },
		"terminating":        func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{} },
		"pod failed":         func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed },
		"container finished": func(p *corev1.Pod) { p.Status.ContainerStatuses[0] = exited(running("app", 0), 0) },
	} {
		p := podWith("Never", running("app", 0))
		record := request(t, p)
		change(p)
		if _, err := record.Progress(p); err == nil {
			t.Errorf("%s: Progress returned no error", name)
		}
		if _, err := Add(p, Options{UID: "u1"}); err == nil {
			t.Errorf("%s: Add returned no error", name)
		}
	}
}

func TestACopyOfAPodHasNoRequests(t *testing.T) {
	p := podWith("Always", running("app", 0))
	request(t, p)
	p.UID = "u2"
	if len(RecordOf(p).Containers) > 0 {
		t.Error("the copy has a pending restart")
	}
}
