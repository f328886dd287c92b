package hangs

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/apps"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

var interventionRows = []row{
	{
		name:    "restart",
		fault:   "You run `troupe restart` on a running pod",
		outcome: "Its container restarts once, with its hooks. The pod keeps its address and volumes.",
		nodes:   oneAndThree, shared: true, run: restartInPlace,
	},
	{
		name:    "restart-back-off",
		fault:   "You restart a pod in `CrashLoopBackOff`, and cap its back-off below the node's floor",
		outcome: "The back-off ends, and later ones last as long as the floor.",
		nodes:   oneAndThree, shared: true, run: restartDuringBackOff,
	},
	{
		name:    "restart-rollout",
		fault:   "With `rollback-on-failure`, you keep restarting a new pod that is not ready yet",
		outcome: "The template is not rolled back, and no trial starts.",
		nodes:   oneAndThree, shared: true, run: restartDuringRollout,
	},
	{
		name:    "restart-job",
		fault:   "You restart a Job's pod in which one container has finished",
		outcome: "Only the running container restarts, and the Job completes.",
		nodes:   oneAndThree, shared: true, run: restartJob,
	},
	{
		name:    "restart-denied",
		fault:   "You restart a pod whose deletion an admission policy denies",
		outcome: "The restart is denied too.",
		nodes:   oneAndThree, shared: true, run: restartDenied,
	},
	{
		name:    "rollout",
		fault:   "You update a site that mounts a host file and drains for a minute, and replicas that share a volume",
		outcome: "The new pods do not wait for the old ones.",
		nodes:   oneNode, run: rollOutBesideOldPods,
		harm: []apps.Harm{apps.Restarts},
	},
	{
		name:    "consul-token",
		fault:   "You renew a node's Consul token, and delete the old one",
		outcome: "The agent registers again, so Consul still notices when the node fails.",
		nodes:   oneNode, run: renewConsulToken,
	},
}

// scratchVolume is a field of a pod's spec that matches mountData.
const scratchVolume = "volumes: [{name: data, emptyDir: {}}]"

func (s *scenario) restartPod(name string) {
	s.t.Helper()
	if got, want := s.troupe("restart", name), "pod/"+name+" restarted"; got != want {
		s.t.Errorf("got %q, want %q", got, want)
	}
}

// waitContext limits a wait of the SDK.
func (s *scenario) waitContext() context.Context {
	ctx, cancel := context.WithTimeout(s.t.Context(), waitTimeout)
	s.t.Cleanup(cancel)
	return ctx
}

func restartInPlace(s *scenario) {
	const hooks = `lifecycle: {postStart: {exec: {command: [sh, -c, "echo postStart >>/data/hooks"]}},
  preStop: {exec: {command: [sh, -c, "echo preStop >>/data/hooks"]}}}`
	before := s.runPod(app{name: "app", container: []string{mountData, hooks}, spec: []string{scratchVolume}})
	s.restartPod("app")
	s.awaitEvent("app", "RestartRequested")
	s.awaitBackends(s.expose("app"), 1)
	after := s.awaitReady("app", 1)[0]
	if after.Status.PodIP != before.Status.PodIP || restarts(&after) != 1 {
		s.t.Errorf("got the address %s and %d restarts, want %s and 1", after.Status.PodIP, restarts(&after), before.Status.PodIP)
	}
	if got, want := s.troupe("exec", "app", "--", "cat", "/data/hooks"), "postStart\npreStop\npostStart"; got != want {
		s.t.Errorf("got the hooks %q, want %q", got, want)
	}
	if explanation := s.troupe("why", "-o", "yaml", "pod", "app"); strings.Contains(explanation, "ContainerRestarted") {
		s.t.Errorf("the restart is reported as a failure:\n%s", explanation)
	}
}

func restartDuringBackOff(s *scenario) {
	awaitBackOff := func(delay time.Duration) {
		s.awaitPod("app", fmt.Sprint("backs off for ", delay), func(p *corev1.Pod) bool {
			if len(p.Status.ContainerStatuses) == 0 {
				return false
			}
			waiting := p.Status.ContainerStatuses[0].State.Waiting
			return waiting != nil && strings.HasPrefix(waiting.Message, fmt.Sprintf("back-off %s ", delay))
		})
	}
	s.createPod(app{name: "app", script: "exit 1"})
	awaitBackOff(80 * time.Second)
	s.troupe("annotate", "pod", "app", "troupe.sh/max-restart-backoff=1ms")
	s.restartPod("app")
	s.awaitEvent("app", "RestartRequested")
	awaitBackOff(time.Second)
	must.Succeed(s.t, e2e.DialSDK(s.t, s.server).EvictPod(s.waitContext(), s.namespace, "app", metav1.DeleteOptions{}))
	s.awaitGone("app")
}

func restartDuringRollout(s *scenario) {
	const readyOnDemand = "readinessProbe: {httpGet: {port: 8080, path: /ready}, periodSeconds: 2, timeoutSeconds: 5}"
	s.deployGoodTemplate()
	s.deploy(app{name: "app", rollback: true, container: []string{readyOnDemand}})
	updated := s.awaitPod("app", "runs the new template", func(p *corev1.Pod) bool {
		return p.Spec.Containers[0].ReadinessProbe != nil && p.Status.Phase == corev1.PodRunning
	})
	for range 4 {
		s.restartPod(updated.Name)
	}
	s.hold(aftermath)
	s.troupe("exec", updated.Name, "--", "touch", "/tmp/ready")
	deployments := sdk.For[*appsv1.Deployment](e2e.DialSDK(s.t, s.server)).Namespace(s.namespace)
	must.Get(deployments.WaitRollout(s.waitContext(), "app"))(s.t)
	s.checkNotEvicted(*updated)
	s.checkNoEvent("RolledBack", "TrialStarted")
}

// In its first run, the container "twice" waits until it is stopped. Its second run succeeds.
const twoContainerJob = `apiVersion: batch/v1
kind: Job
metadata: {name: job}
spec:
  backoffLimit: 0
  template:
    metadata: {labels: {app: job}}
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 5
      volumes: [{name: data, emptyDir: {}}]
      containers:
      - {name: once, image: busybox, imagePullPolicy: IfNotPresent, command: ["true"]}
      - name: twice
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, "if mkdir /data/ran; then sleep 3600; fi"]
        volumeMounts: [{name: data, mountPath: /data}]`

func restartJob(s *scenario) {
	s.apply(twoContainerJob)
	p := s.awaitPod("job", "has a finished and a running container", func(p *corev1.Pod) bool {
		statuses := p.Status.ContainerStatuses
		return len(statuses) == 2 && statuses[0].State.Terminated != nil && statuses[1].State.Running != nil
	})
	client := e2e.DialSDK(s.t, s.server)
	if _, err := client.RestartPod(s.waitContext(), s.namespace, p.Name, sdk.RestartOptions{Container: "once"}); !errors.Is(err, sdk.ErrConflict) {
		s.t.Errorf("a restart of the finished container returned %v, want ErrConflict", err)
	}
	s.restartPod(p.Name)
	must.Get(client.WaitJob(s.waitContext(), s.namespace, "job"))(s.t)
	if p = s.awaitPod("job", "has succeeded", e2e.InPhase(corev1.PodSucceeded)); restarts(p) != 1 {
		s.t.Errorf("got %d restarts, want 1", restarts(p))
	}
}

const denyDeletion = `apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: keep-pods}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: %s}}
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [pods]}]
  validations: [{expression: "false"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: keep-pods}
spec: {policyName: keep-pods, validationActions: [Deny]}`

func restartDenied(s *scenario) {
	checkDenied := func(args ...string) error {
		if out, stderr, code := s.server.TryTroupe("", args...); code == 0 || !strings.Contains(stderr, "keep-pods") {
			return fmt.Errorf("the policy did not deny %q: %s%s", args, out, stderr)
		}
		return nil
	}
	s.createPod(app{name: "app"})
	s.protect("app", 1)
	s.apply(fmt.Sprintf(denyDeletion, s.namespace))
	s.eventually("the policy applies", func() error { return checkDenied("delete", "pod", "app", "--dry-run=server") })
	must.Succeed(s.t, checkDenied("restart", "app"))
	s.hold(aftermath)
}

// rollOutBesideOldPods also scales the site up, so that a pod starts while the old one drains.
func rollOutBesideOldPods(s *scenario) {
	s = s.ordinary()
	s.troupe("rollout", "restart", "deployment/site", "deployment/uploads")
	s.troupe("rollout", "status", "deployment/uploads", "--timeout=1m")
	s.troupe("rollout", "status", "deployment/site", "--timeout=1m")
	s.troupe("scale", "deployment/site", "--replicas=2")
	s.awaitPods("site", "has two ready pods beside the one that drains", func(pods []corev1.Pod) bool {
		serving := slices.DeleteFunc(slices.Clone(pods), func(p corev1.Pod) bool { return p.DeletionTimestamp != nil || !e2e.IsReady(&p) })
		return len(pods) == 3 && len(serving) == 2
	})
	s.awaitReady("site", 2)
	s.checkNoEvent("PreviousPodStopping")
}

// renewConsulToken runs a Consul server and a single-node cluster of its own.
func renewConsulToken(s *scenario) {
	const service = "troupe-" + lab.ClusterName
	network := lab.NewSwitch(s.t)
	consul := network.StartSecureConsul()
	tokenFile := filepath.Join(s.t.TempDir(), "token")
	renew := func() string {
		secret := consul.NewToken(s.t, fmt.Sprintf("service %q { policy = \"write\" }\nnode_prefix \"\" { policy = \"read\" }", service))
		must.Succeed(s.t, os.WriteFile(tokenFile, []byte(secret), 0o600))
		return secret
	}
	oldSecret := renew()
	node := lab.NewHost(s.t, lab.Options{Name: "c1", Switch: network, Programs: harness.Programs(s.t), Settings: settings})
	node.Options.Flags = []string{
		"--advertise", node.Addr.String(), "--cluster", lab.ClusterName, "--consul", consul.URL, "--consul-token", tokenFile,
		"--consul-ca", consul.CA, "--consul-cert", consul.Cert, "--consul-key", consul.Key, "--consul-server-name", lab.ConsulServerName,
	}
	s.hosts = append(s.hosts, node) // so that a failure saves its logs
	node.Up()
	consul.WaitForMembers(s.t, node)

	renew()
	var tokens []struct{ AccessorID, SecretID string }
	must.Succeed(s.t, consul.Call(http.MethodGet, "/v1/acl/tokens", nil, &tokens))
	var oldID string
	for _, token := range tokens {
		if token.SecretID == oldSecret {
			oldID = token.AccessorID
		}
	}
	must.Succeed(s.t, consul.Call(http.MethodDelete, "/v1/acl/token/"+oldID, nil, nil))
	s.hold(aftermath)
	consul.WaitForMembers(s.t, node)

	node.Freeze()
	defer node.Thaw()
	s.eventually("Consul shows the failure", func() error {
		var checks []struct{ Status string }
		if err := consul.Call(http.MethodGet, "/v1/health/checks/"+service, nil, &checks); err != nil {
			return err
		}
		if len(checks) != 1 || checks[0].Status != "critical" {
			return fmt.Errorf("the checks are %v", checks)
		}
		return nil
	})
}
