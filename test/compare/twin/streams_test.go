//go:build integration && long

package twin

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/internal/must"
)

// Each case runs on a Troupe node and on a real Kubernetes node, and the observed values must be equal. For an accepted
// difference, observeListed takes the value that Troupe must have, and the reason; see doc.go. $IMAGE is busybox, and
// $NAMESPACE is the case's own. compareAlone is for cases that affect the whole cluster. The first argument of
// tryKubectl is its stdin.

func TestSlowReaderGetsAllOutput(t *testing.T) {
	// More than the rotated logs hold, with the line ends that a log would change.
	const dump = `read go; yes "$(printf "%0998d\r" 0)" | head -c 80000000`
	for _, args := range [][]string{{"attach", "-qi", "dump"}, {"exec", "-i", "dump", "--", "sh", "-c", dump}} {
		t.Run(args[0], func(t *testing.T) {
			compare(t, func(s *side) {
				s.createPod("dump", `{restartPolicy: Never, containers: [{name: c, image: $IMAGE, stdin: true, stdinOnce: true,
					resources: {requests: {cpu: 200m}}, command: [sh, -c, '`+dump+`']}]}`)
				s.awaitReady("dump")
				client := s.kubectlCommand(args...)
				client.Stdin = strings.NewReader("go\n")
				var stderr strings.Builder
				client.Stderr = &stderr
				out, err := client.StdoutPipe()
				must.Succeed(s, err)
				must.Succeed(s, client.Start())
				time.Sleep(10 * time.Second) // the reader's stall is the subject
				sum := sha256.New()
				n, err := io.Copy(sum, out)
				must.Succeed(s, err)
				result := fmt.Sprintf("%d %x", n, sum.Sum(nil))
				if err := client.Wait(); err != nil {
					result += fmt.Sprintf(", %v: %s", err, &stderr)
				}
				want := sha256.New()
				for range 80_000 {
					fmt.Fprintf(want, "%0998d\r\n", 0)
				}
				s.observeListed("output", result, fmt.Sprintf("80000000 %x", want.Sum(nil)),
					"Kubernetes' connection to a slow reader can fail")
			})
		})
	}
}

// deleteKeptPod deletes a pod that a finalizer keeps until the end of the case.
func (s *side) deleteKeptPod(name string) {
	setFinalizers := func(list string) {
		_, err := s.pods().Patch(s.ctx, name, types.MergePatchType, []byte(`{"metadata":{"finalizers":`+list+`}}`), metav1.PatchOptions{})
		must.Succeed(s, err)
	}
	setFinalizers(`["example.org/keep"]`)
	s.Cleanup(func() { setFinalizers("null") })
	must.Succeed(s, s.pods().Delete(s.ctx, name, metav1.DeleteOptions{}))
}

func TestLogOfADeletedPodWithAFinalizer(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `{containers: [{name: c, image: $IMAGE, command: [sh, -c, echo hello; sleep 1000]}]}`)
		s.awaitReady("app")
		s.deleteKeptPod("app")
		s.awaitPod("app", "the node has finished with it", func(p *corev1.Pod) bool { return *p.DeletionGracePeriodSeconds == 0 })
		log, _ := s.tryKubectl("", "logs", "app")
		s.observeListed("log", log, "hello", "kubelet keeps the log only until it collects the container")
	})
}

func TestStreamsOfAnUnscheduledPod(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `{nodeSelector: {pool: absent}, containers: [{name: c, image: $IMAGE}]}`)
		for _, command := range []string{"logs app", "logs -f app", "exec app -- true"} {
			out, code := s.tryKubectl("", strings.Fields(command)...)
			s.observe(command, fmt.Sprint(code, " ", out))
		}
	})
}

func TestPolicyForConnectionsIgnoresLogs(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `{containers: [{name: c, image: $IMAGE, command: [sleep, "1000"]}]}`)
		s.awaitReady("app")
		s.apply(`
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: $NAMESPACE}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: $NAMESPACE}}
    resourceRules: [{operations: [CONNECT], apiGroups: [""], apiVersions: [v1], resources: [pods/*]}]
  validations: [{expression: "false"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: $NAMESPACE}
spec: {policyName: $NAMESPACE, validationActions: [Deny]}`)
		s.await("the policy denies exec", func() error {
			if out, _ := s.tryKubectl("", "exec", "app", "--", "true"); !strings.Contains(out, "denied") {
				return fmt.Errorf("kubectl printed %q", out)
			}
			return nil
		})
		_, code := s.tryKubectl("", "logs", "app")
		s.observe("exit code of logs", code)
		s.kubectl("delete", "validatingadmissionpolicybinding,validatingadmissionpolicy", s.namespace)
	})
}

func TestDeletedPodWithoutANode(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("unscheduled", `{nodeSelector: {pool: absent}, containers: [{name: c, image: $IMAGE}]}`)
		s.createPod("orphan", `{nodeName: absent, containers: [{name: c, image: $IMAGE}]}`)
		s.deleteKeptPod("unscheduled")
		s.deleteKeptPod("orphan")
		for _, name := range []string{"unscheduled", "orphan"} {
			reason := "none"
			if _, c := podutil.GetPodCondition(&s.awaitPhase(name, corev1.PodFailed).Status, corev1.DisruptionTarget); c != nil {
				reason = c.Reason
			}
			s.observe("disruption of "+name, reason)
		}
	})
}

func TestTerminatingPodOnANodeThatIsOutOfService(t *testing.T) {
	compareAlone(t, func(s *side) {
		s.apply(`
apiVersion: v1
kind: Node
metadata: {name: powered-off}
spec: {taints: [{key: node.kubernetes.io/out-of-service, effect: NoSchedule}]}`)
		s.Cleanup(func() {
			must.Succeed(s, s.client.CoreV1().Nodes().Delete(s.ctx, "powered-off", metav1.DeleteOptions{}))
		})
		s.createPod("app", `{nodeName: powered-off, tolerations: [{operator: Exists}], containers: [{name: c, image: $IMAGE}]}`)
		s.deleteKeptPod("app")
		s.observe("pod", summarizePod(s.awaitPhase("app", corev1.PodFailed)))
	})
}

func TestNetworkUnavailableTaintsTheNode(t *testing.T) {
	compareAlone(t, func(s *side) {
		nodes := s.client.CoreV1().Nodes()
		for _, status := range []string{"True", "False"} {
			_, err := nodes.PatchStatus(s.ctx, s.host.Name, []byte(`{"status":{"conditions":[{"type":"NetworkUnavailable","status":"`+status+`"}]}}`))
			must.Succeed(s, err)
			var effects []corev1.TaintEffect
			s.await("the taint follows the condition", func() error {
				node, err := nodes.Get(s.ctx, s.host.Name, metav1.GetOptions{})
				if err != nil {
					return err
				}
				effects = nil
				for _, taint := range node.Spec.Taints {
					if taint.Key == corev1.TaintNodeNetworkUnavailable {
						effects = append(effects, taint.Effect)
					}
				}
				if slices.Contains(effects, corev1.TaintEffectNoSchedule) != (status == "True") {
					return fmt.Errorf("its effects are %v", effects)
				}
				return nil
			})
			s.observe("effects while "+status, effects)
		}
	})
}

// A new CRD must have conditions immediately, so that "kubectl wait" can follow "kubectl apply".
func TestWaitForTheFirstCRD(t *testing.T) {
	compareAlone(t, func(s *side) {
		s.apply(`
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: crews.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {plural: crews, kind: Crew}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]`)
		conditions := s.kubectl("get", "crd/crews.example.org", "-o", "jsonpath={.status.conditions}")
		s.observeListed("has conditions", strings.Contains(conditions, "NamesAccepted"), true, "a busy Kubernetes sets them later")
		s.kubectl("delete", "crd/crews.example.org")
	})
}

func TestUDPFromTheNodeToAServerOnItsNetwork(t *testing.T) {
	compare(t, func(s *side) {
		var server net.PacketConn
		must.Succeed(s, s.host.In(func() (err error) {
			server, err = net.ListenPacket("udp4", ":0")
			return err
		}))
		defer server.Close()
		go func() {
			for {
				_, from, err := server.ReadFrom(make([]byte, 16))
				if err != nil {
					return
				}
				_, _ = server.WriteTo([]byte("pong"), from)
			}
		}()
		// The pod only makes the node's address an endpoint.
		s.createPod("app", `{hostNetwork: true, containers: [{name: c, image: $IMAGE, command: [sleep, "1000"]}]}`)
		s.kubectl("label", "pod/app", "app=udp")
		clusterIP := s.kubectl("expose", "pod/app", "--protocol=UDP", "--port=80",
			fmt.Sprint("--target-port=", server.LocalAddr().(*net.UDPAddr).Port), "-o", "jsonpath={.spec.clusterIP}")
		reply := make([]byte, 4)
		s.await("the server replies", func() error {
			c, err := s.host.Dial(s.ctx, "udp4", net.JoinHostPort(clusterIP, "80"))
			if err != nil {
				return err
			}
			defer c.Close()
			_ = c.SetDeadline(time.Now().Add(time.Second))
			if _, err = c.Write([]byte("ping")); err == nil {
				_, err = c.Read(reply)
			}
			return err
		})
		s.observe("reply", string(reply))
	})
}
