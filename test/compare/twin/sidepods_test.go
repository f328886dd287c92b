//go:build integration && long

package twin

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"
	clientspdy "k8s.io/client-go/transport/spdy"
	utilexec "k8s.io/client-go/util/exec"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
	"k8s.io/streaming/pkg/httpstream/spdy"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/internal/must"
)

// These are the pod helpers of a side (side_test.go), which is one case's run on either Troupe or Kubernetes, in its
// own namespace. Each wait fails the case after four minutes.

func (s *side) pods() typedcorev1.PodInterface { return s.client.CoreV1().Pods(s.namespace) }

// createPod creates a pod from the expanded YAML of its spec. The default grace period is one second.
func (s *side) createPod(name, spec string) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{TerminationGracePeriodSeconds: new(int64(1))}}
	must.Succeed(s, yaml.UnmarshalStrict([]byte(s.expand(spec)), &pod.Spec))
	_, err := s.pods().Create(s.ctx, pod, metav1.CreateOptions{})
	must.Succeed(s, err)
}

func (s *side) pod(name string) *corev1.Pod {
	pod, err := s.pods().Get(s.ctx, name, metav1.GetOptions{})
	must.Succeed(s, err)
	return pod
}

// awaitPod returns the pod once it meets the condition.
func (s *side) awaitPod(name, what string, condition func(*corev1.Pod) bool) (pod *corev1.Pod) {
	s.await("pod "+name+": "+what, func() (err error) {
		if pod, err = s.pods().Get(s.ctx, name, metav1.GetOptions{}); err == nil && !condition(pod) {
			err = fmt.Errorf("its status is %s", summarizePod(pod))
		}
		return err
	})
	return pod
}

func (s *side) awaitReady(name string) *corev1.Pod {
	return s.awaitPod(name, "Ready", podutil.IsPodReady)
}

// awaitPhase waits for one of the phases.
func (s *side) awaitPhase(name string, phases ...corev1.PodPhase) *corev1.Pod {
	return s.awaitPod(name, fmt.Sprint("phase ", phases), func(p *corev1.Pod) bool { return slices.Contains(phases, p.Status.Phase) })
}

// awaitRunning waits until a container runs after at least that many restarts.
func (s *side) awaitRunning(name, container string, restarts int32) *corev1.Pod {
	return s.awaitPod(name, fmt.Sprintf("%s runs after %d restarts", container, restarts), func(p *corev1.Pod) bool {
		c := containerStatus(p, container)
		return c.State.Running != nil && c.RestartCount >= restarts
	})
}

func (s *side) awaitGone(name string) {
	s.await("pod "+name+" is gone", func() error {
		pod, err := s.pods().Get(s.ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return nil
		}
		if err == nil {
			err = fmt.Errorf("its status is %s", summarizePod(pod))
		}
		return err
	})
}

// logs returns a container's trimmed log. In a pod with one container, its name may be empty.
func (s *side) logs(pod, container string) string {
	out, err := s.pods().GetLogs(pod, &corev1.PodLogOptions{Container: container}).DoRaw(s.ctx)
	if err != nil {
		s.Fatalf("log of %s/%s: %v: %s", pod, container, err, out)
	}
	return strings.TrimSpace(string(out))
}

// exec is tryExec for a script that must succeed.
func (s *side) exec(pod, container, script string) string {
	out, code := s.tryExec(pod, container, script)
	if code != 0 {
		s.Fatalf("%q in %s/%s: exit code %d: %s", script, pod, container, code, out)
	}
	return out
}

// tryExec runs a shell script in a container. It returns the standard output followed by the standard error, trimmed,
// and the exit code.
func (s *side) tryExec(pod, container, script string) (string, int) {
	tlsConfig, err := rest.TLSConfigFor(s.config)
	must.Succeed(s, err)
	// client-go's own SPDY transport would not dial from the node's network namespace.
	upgrader, err := spdy.NewRoundTripperWithConfig(spdy.RoundTripperConfig{
		UpgradeTransport: &http.Transport{DialContext: s.host.Dial, TLSClientConfig: tlsConfig},
	})
	must.Succeed(s, err)
	transport, err := rest.HTTPWrappersForConfig(s.config, upgrader)
	must.Succeed(s, err)
	options := &corev1.PodExecOptions{Container: container, Command: []string{"sh", "-c", script}, Stdout: true, Stderr: true}
	request := s.client.CoreV1().RESTClient().Post().Namespace(s.namespace).Resource("pods").Name(pod).SubResource("exec")
	executor, err := remotecommand.NewSPDYExecutorForTransports(transport, clientspdy.NewUpgraderForStreaming(upgrader),
		http.MethodPost, request.VersionedParams(options, scheme.ParameterCodec).URL())
	must.Succeed(s, err)
	var stdout, stderr strings.Builder
	err = executor.StreamWithContext(s.stepContext(), remotecommand.StreamOptions{Stdout: &stdout, Stderr: &stderr})
	exit, exited := errors.AsType[utilexec.CodeExitError](err)
	if err != nil && !exited {
		s.Fatalf("%q in %s/%s: %v", script, pod, container, err)
	}
	return strings.TrimSpace(stdout.String() + stderr.String()), exit.Code
}

func allContainerStatuses(pod *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses, pod.Status.EphemeralContainerStatuses)
}

// containerStatus returns the status of a container of any type, or the zero value.
func containerStatus(pod *corev1.Pod, name string) corev1.ContainerStatus {
	return podutil.GetExistingContainerStatus(allContainerStatuses(pod), name)
}

// summarizePod returns the phase and the containers' states, without times, IDs or messages.
func summarizePod(pod *corev1.Pod) string {
	var containers []string
	for _, c := range allContainerStatuses(pod) {
		containers = append(containers, fmt.Sprintf("; %s %s ready=%t restarts=%d", c.Name, summarizeState(c.State), c.Ready, c.RestartCount))
	}
	slices.Sort(containers)
	return string(pod.Status.Phase) + strings.Join(containers, "")
}

func summarizeState(state corev1.ContainerState) string {
	switch {
	case state.Running != nil:
		return "running"
	case state.Terminated != nil:
		return fmt.Sprintf("terminated(%s %d)", state.Terminated.Reason, state.Terminated.ExitCode)
	case state.Waiting != nil:
		return "waiting(" + state.Waiting.Reason + ")"
	}
	return "none"
}
