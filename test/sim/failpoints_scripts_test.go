package sim

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// TestFailurePoints replays each script with one failure at each step. An action is a change and a part of the summary
// to wait for (see replay.summary). "c#1" is container c with restart count 1, and "64Mi in 64Mi" gives the memory
// limits of a container and its sandbox. An image's name selects its behaviour (see images): app:1 exits on SIGTERM,
// slow:1 does so after a delay, deaf:1 ignores it, and prep:1 and done:1 exit by themselves.
//
// The setup runs without failures. lifecycles lists, in alphabetical order, what each container must experience: its
// start, finished hooks, signals and exit. "2 of 2" is a controller's actual and desired replicas. The auditor
// (machine_audit_test.go) rejects any container stop without a reason, and allowStop supplies one.

func scripts() []script {
	return []script{
		podLifeScript(), jobScript(), deadlineScript(), livenessScript(), failedHookScript(), crashLoopScript(), imageChangeScript(),
		resizeScript(), restartAllScript(), lostSandboxScript(), rolloutScript(), scaleScript(), serviceScript(),
	}
}

// podLifeScript covers a pull, an init container, a sidecar, probes, both hooks and a whole grace period.
func podLifeScript() script {
	const image = "registry.example/app:1"
	p, c := scriptPod("web", image, corev1.RestartPolicyAlways)
	p.Spec.InitContainers = []corev1.Container{newContainer("init", "prep:1"), sidecar("side", "app:1")}
	c.Lifecycle = &corev1.Lifecycle{PostStart: hook(postStartPath), PreStop: hook(preStopPath)}
	c.StartupProbe, c.ReadinessProbe = httpProbe("/startup"), httpProbe("/ready")
	push := func(r *replay) { r.runtime.Offer(image, fake.Offer{Behaviour: images["deaf:1"]}) }
	return script{
		name:    "PodLife",
		setup:   []action{{push, noObjects}},
		actions: []action{{createObject(p), "Running init#0 exited 0 side#0 ready c#0 ready"}, {deleteObject(p), noObjects}},
		lifecycles: []string{
			"c#0 " + image + " [start postStart preStop TERM KILL exit]", "init#0 prep:1 [start exit]", "side#0 app:1 [start TERM exit]",
		},
	}
}

func jobScript() script {
	p, _ := scriptPod("job", "done:1", corev1.RestartPolicyNever)
	p.Spec.InitContainers = []corev1.Container{sidecar("side", "app:1")}
	return script{
		name:       "RunToCompletion",
		actions:    []action{{createObject(p), "Succeeded side#0 exited 0 c#0 exited 0"}},
		lifecycles: []string{"c#0 done:1 [start exit]", "side#0 app:1 [start TERM exit]"},
	}
}

func deadlineScript() script {
	p, _ := scriptPod("job", "slow:1", corev1.RestartPolicyOnFailure)
	expire := updateObject(p, func(p *corev1.Pod) { p.Spec.ActiveDeadlineSeconds = new(int64(5)) })
	return script{
		name:       "ActiveDeadline",
		setup:      []action{{createObject(p), "c#0 ready"}},
		actions:    []action{{expire, "Failed DeadlineExceeded c#0 exited 0"}},
		lifecycles: []string{"c#0 slow:1 [start TERM exit]"},
	}
}

// In livenessScript the container exits with 0, so only the probe's verdict makes it restart.
func livenessScript() script {
	p, c := scriptPod("web", "slow:1", corev1.RestartPolicyOnFailure)
	c.LivenessProbe, c.Lifecycle = httpProbe("/live"), &corev1.Lifecycle{PreStop: hook(preStopPath)}
	hang := func(r *replay) {
		id := r.containerID(p, "c", 0)
		r.unhealthy[id] = true
		r.allowStop(id)
	}
	return script{
		name:       "FailedLivenessProbe",
		setup:      []action{{createObject(p), "c#0 ready"}},
		actions:    []action{{hang, "Running c#1 ready"}},
		lifecycles: []string{"c#0 slow:1 [start preStop TERM exit]", "c#1 slow:1 [start]"},
	}
}

// In failedHookScript the hook at failOncePath fails only in c#0, which is therefore stopped and restarted.
func failedHookScript() script {
	p, c := scriptPod("web", "deaf:1", corev1.RestartPolicyAlways)
	c.Lifecycle = &corev1.Lifecycle{PostStart: hook(failOncePath)}
	return script{
		name:       "FailedPostStart",
		actions:    []action{{createObject(p), "Running c#1 ready"}},
		lifecycles: []string{"c#0 deaf:1 [start postStart TERM KILL exit]", "c#1 deaf:1 [start postStart]"},
	}
}

func crashLoopScript() script {
	p, _ := scriptPod("web", "app:1", corev1.RestartPolicyAlways)
	crash := func(attempt uint32) func(*replay) {
		return func(r *replay) { r.runtime.Exit(r.containerID(p, "c", attempt), 1) }
	}
	return script{
		name:       "CrashLoop",
		setup:      []action{{createObject(p), "c#0 ready"}},
		actions:    []action{{crash(0), "c#1 ready"}, {crash(1), "c#2 ready"}},
		lifecycles: []string{"c#0 app:1 [start exit]", "c#1 app:1 [start exit]", "c#2 app:1 [start]"},
	}
}

// In imageChangeScript the container is replaced although its restart policy is Never.
func imageChangeScript() script {
	p, _ := scriptPod("web", "deaf:1", corev1.RestartPolicyNever)
	change := updateObject(p, func(p *corev1.Pod) { p.Spec.Containers[0].Image = "app:1" })
	return script{
		name:       "ImageChange",
		setup:      []action{{createObject(p), "c#0 ready"}},
		actions:    []action{{change, "Running c#1 ready"}},
		lifecycles: []string{"c#0 deaf:1 [start TERM KILL exit]", "c#1 app:1 [start]"},
	}
}

func resizeScript() script {
	memory := func(size string) corev1.ResourceRequirements {
		list := corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(size)}
		return corev1.ResourceRequirements{Requests: list, Limits: list}
	}
	p, c := scriptPod("web", "app:1", corev1.RestartPolicyAlways)
	c.Resources = memory("64Mi")
	resize := func(size string) func(*replay) {
		return updateObject(p, func(p *corev1.Pod) { p.Spec.Containers[0].Resources = memory(size) })
	}
	return script{
		name:       "Resize",
		setup:      []action{{createObject(p), "ready 64Mi in 64Mi"}},
		actions:    []action{{resize("128Mi"), "ready 128Mi in 128Mi"}, {resize("32Mi"), "ready 32Mi in 32Mi"}},
		lifecycles: []string{"c#0 app:1 [start]"},
	}
}

// In restartAllScript an interrupted restart begins again, so a container may restart twice.
func restartAllScript() script {
	const exitCode = 42
	p, c := scriptPod("job", "app:1", corev1.RestartPolicyNever)
	c.RestartPolicy = new(corev1.ContainerRestartPolicyNever)
	c.RestartPolicyRules = []corev1.ContainerRestartRule{{
		Action:    corev1.ContainerRestartRuleActionRestartAllContainers,
		ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: corev1.ContainerRestartRuleOnExitCodesOpIn, Values: []int32{exitCode}},
	}}
	p.Spec.Containers = append(p.Spec.Containers, newContainer("peer", "app:1"))
	p.Spec.InitContainers = []corev1.Container{newContainer("init", "prep:1")}
	exit := func(r *replay) {
		r.allowStop(r.containerID(p, "peer", 0))
		r.allowStop(r.containerID(p, "peer", 1))
		r.allowStop(r.containerID(p, "init", 1))
		r.runtime.Exit(r.containerID(p, "c", 0), exitCode)
	}
	return script{
		name:            "RestartAllContainers",
		mayRestartTwice: true,
		setup:           []action{{createObject(p), "c#0 ready peer#0 ready"}},
		actions:         []action{{exit, "Running init#1 exited 0 c#1 ready peer#1 ready"}},
		lifecycles:      []string{"c#0 app:1 [start exit]", "init#0 prep:1 [start exit]", "peer#0 app:1 [start TERM exit]"},
	}
}

func lostSandboxScript() script {
	p, _ := scriptPod("web", "deaf:1", corev1.RestartPolicyAlways)
	p.Spec.InitContainers = []corev1.Container{newContainer("init", "prep:1")}
	breakSandbox := func(r *replay) {
		uid := r.user.get(api.KeyOf(p)).GetUID()
		r.audit.sandboxBroken(uid)
		r.runtime.BreakSandbox(string(uid))
		r.runtime.Disconnect()
		r.runtime.Reconnect() // makes the agent list the sandboxes
	}
	return script{
		name:       "LostSandbox",
		setup:      []action{{createObject(p), "c#0 ready"}},
		actions:    []action{{breakSandbox, "Running init#1 exited 0 c#1 ready"}},
		lifecycles: []string{"c#0 deaf:1 [start TERM KILL exit]", "c#1 deaf:1 [start]", "init#0 prep:1 [start exit]", "init#1 prep:1 [start exit]"},
	}
}

// rolloutScript relies on the auditor to enforce maxSurge and maxUnavailable at every step.
func rolloutScript() script {
	p, c := scriptPod("web", "app:1", corev1.RestartPolicyAlways)
	c.ReadinessProbe = httpProbe("/ready")
	d := &appsv1.Deployment{ObjectMeta: p.ObjectMeta, Spec: appsv1.DeploymentSpec{
		Replicas: new(int32(2)), Selector: &metav1.LabelSelector{MatchLabels: p.Labels}, Template: templateOf(p),
		Strategy: appsv1.DeploymentStrategy{RollingUpdate: &appsv1.RollingUpdateDeployment{MaxSurge: new(intstr.FromInt32(1)), MaxUnavailable: new(intstr.FromInt32(0))}},
	}}
	rollOut := updateObject(d, func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "slow:1" })
	return script{
		name:       "Rollout",
		setup:      []action{{createObject(d, serviceFor(p)), "2 of 2, 2 updated, 2 available"}},
		actions:    []action{{rollOut, "revision 2: 2 of 2, 2 updated, 2 available | endpoints [web:80 ready=true web:80 ready=true]"}},
		lifecycles: []string{"c#0 app:1 [start TERM exit]", "c#0 app:1 [start TERM exit]", "c#0 slow:1 [start]", "c#0 slow:1 [start]"},
	}
}

func scaleScript() script {
	p, _ := scriptPod("web", "app:1", corev1.RestartPolicyAlways)
	rc := &corev1.ReplicationController{ObjectMeta: p.ObjectMeta, Spec: corev1.ReplicationControllerSpec{Replicas: new(int32(2)), Template: new(templateOf(p))}}
	scaleDown := updateObject(rc, func(rc *corev1.ReplicationController) { rc.Spec.Replicas = new(int32(1)) })
	return script{
		name:       "ReplicationController",
		actions:    []action{{createObject(rc), "rc 2 of 2, 2 ready"}, {scaleDown, "rc 1 of 1, 1 ready"}, {deleteObject(rc), noObjects}},
		lifecycles: []string{"c#0 app:1 [start TERM exit]", "c#0 app:1 [start TERM exit]"},
	}
}

func serviceScript() script {
	blue, _ := scriptPod("blue", "app:1", corev1.RestartPolicyAlways)
	green, _ := scriptPod("green", "app:1", corev1.RestartPolicyAlways)
	s := serviceFor(blue)
	return script{
		name:  "ServiceChange",
		setup: []action{{createObject(blue, green), "c#0 ready"}},
		actions: []action{
			{createObject(s), "endpoints [blue:80 ready=true]"},
			{updateObject(s, func(s *corev1.Service) { s.Spec.Selector = green.Labels }), "endpoints [green:80 ready=true]"},
			{updateObject(s, func(s *corev1.Service) { s.Spec.Ports[0].TargetPort = intstr.FromInt32(81) }), "endpoints [green:81 ready=true]"},
			{deleteObject(s, blue, green), noObjects},
		},
		lifecycles: []string{"c#0 app:1 [start TERM exit]", "c#0 app:1 [start TERM exit]"},
	}
}

// scriptPod returns a pod and its only container.
func scriptPod(name, image string, policy corev1.RestartPolicy) (*corev1.Pod, *corev1.Container) {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{"app": name}},
		Spec:       corev1.PodSpec{RestartPolicy: policy, TerminationGracePeriodSeconds: new(int64(12)), Containers: []corev1.Container{newContainer("c", image)}},
	}
	return p, &p.Spec.Containers[0]
}

func templateOf(p *corev1.Pod) corev1.PodTemplateSpec {
	return corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: p.Labels}, Spec: p.Spec}
}

func serviceFor(p *corev1.Pod) *corev1.Service {
	return &corev1.Service{ObjectMeta: p.ObjectMeta, Spec: corev1.ServiceSpec{Selector: p.Labels, Ports: []corev1.ServicePort{{Port: 80}}}}
}

func httpProbe(path string) *corev1.Probe {
	return &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: hook(path).HTTPGet}, PeriodSeconds: 3, FailureThreshold: 2}
}

func (r *replay) containerID(p *corev1.Pod, name string, attempt uint32) string {
	return pod.ContainerID(r.user.get(api.KeyOf(p)).GetUID(), name, attempt)
}

func createObject(objects ...api.Object) func(*replay) {
	return func(r *replay) {
		for _, o := range objects {
			r.user.create(o, desired{})
		}
	}
}

func updateObject[T api.Object](o T, change func(T)) func(*replay) {
	return func(r *replay) {
		r.user.update(api.KeyOf(o), func(o api.Object) {
			change(o.(T))
			o.SetGeneration(o.GetGeneration() + 1)
		}, func(*desired) {})
	}
}

func deleteObject(objects ...api.Object) func(*replay) {
	return func(r *replay) {
		for _, o := range objects {
			r.user.remove(api.KeyOf(o), nil, func(api.Object) {}, func() {})
		}
	}
}
