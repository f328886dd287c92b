//go:build integration

package observability_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// mistake is one way to break an app.
type mistake struct {
	object   string // KIND/NAME, as "troupe why" lists it
	manifest string
	want     []string // in the output of "troupe why OBJECT", in this order
}

const sleeper = `image: busybox, command: [sleep, "1000"]`

func shell(script string) string {
	return fmt.Sprintf("image: busybox, command: [sh, -c, %q]", script)
}

// podSpec has one container, c. spec is empty or ends with a comma.
func podSpec(container, spec string) string {
	return fmt.Sprintf("{%s terminationGracePeriodSeconds: 1, containers: [{name: c, %s}]}", spec, container)
}

func podYAML(name, container, spec string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: {name: %s, labels: {app: %[1]s}}, spec: %s}", name, podSpec(container, spec))
}

func brokenPod(name, container, spec string, want ...string) mistake {
	return mistake{"pod/" + name, podYAML(name, container, spec), want}
}

func brokenWorkload(kind, name, container, spec string, want ...string) mistake {
	return mistake{strings.ToLower(kind) + "/" + name, fmt.Sprintf(
		"{apiVersion: apps/v1, kind: %s, metadata: {name: %s}, spec: {selector: {matchLabels: {app: %[2]s}}, template: {metadata: {labels: {app: %[2]s}}, spec: %s}}}",
		kind, name, podSpec(container, spec)), want}
}

func serviceYAML(name, app, port string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {selector: {app: %s}, ports: [{port: 80, %s}]}}", name, app, port)
}

func brokenService(name, app, port string, want ...string) mistake {
	return mistake{"service/" + name, serviceYAML(name, app, port), want}
}

func ingressYAML(name, host, service string) string {
	return fmt.Sprintf(`{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: %s}, spec: {rules: [{host: %s.example.test, http: {paths: [
  {path: /, pathType: Prefix, backend: {service: {name: %s, port: {number: 80}}}}]}}]}}`, name, host, service)
}

func policyYAML(name, app, spec string) string {
	return fmt.Sprintf("{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %s}, spec: {podSelector: {matchLabels: {app: %s}}, %s}}", name, app, spec)
}

func claimYAML(name, spec string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s}, spec: {%s accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}}", name, spec)
}

func documents(all ...string) string { return strings.Join(all, "\n---\n") }

const (
	httpd      = `image: busybox, command: [httpd, -f, -p, "8080"]`
	crashLines = "echo reading config; echo password=hunter2; echo no database; exit 3"
)

func jobSpec(container, spec string) string {
	return fmt.Sprintf("{backoffLimit: 0, template: {spec: %s}}", podSpec(container, spec+" restartPolicy: Never,"))
}

// healthy is what the mistakes refer to.
var healthy = documents(
	// It writes a file, because a volume that stays empty gets a hint.
	podYAML("web", `image: busybox, command: [sh, -c, "date >/data/started; exec httpd -f -p 8080"], volumeMounts: [{name: data, mountPath: /data}]`,
		"volumes: [{name: data, persistentVolumeClaim: {claimName: data}}],"),
	claimYAML("data", ""),
	serviceYAML("web", "web", "targetPort: 8080"),
	podYAML("local", `image: busybox, command: [httpd, -f, -p, "127.0.0.1:8080"]`, ""),
	podYAML("guarded", httpd, "dnsPolicy: Default,"),
	policyYAML("only-frontend", "guarded", "ingress: [{from: [{podSelector: {matchLabels: {app: frontnd}}}], ports: [{port: 8080}]}]"),
	policyYAML("no-egress", "local", "policyTypes: [Egress]"),
	podYAML("closed", httpd, ""),
	policyYAML("deny-all", "closed", "policyTypes: [Ingress]"),
	"{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {a: b}}",
	"{apiVersion: v1, kind: Secret, metadata: {name: token}, stringData: {token: hunter2}}",
)

// mistakes has the cases. After the name, brokenPod and brokenWorkload take container fields and pod fields, and
// brokenService takes the selected app and port fields. The remaining arguments are the expected texts.
var mistakes = []mistake{
	brokenPod("memory", sleeper+", resources: {requests: {memory: 900Gi}}", "", "lacks memory"),
	brokenPod("cpu", sleeper+`, resources: {requests: {cpu: "900"}}`, "", "lacks CPU"),
	brokenPod("selector", sleeper, "nodeSelector: {disk: tape},", "does not match its node selector"),
	brokenPod("gate", sleeper, "schedulingGates: [{name: example.com/gate}],", "scheduling gates", "example.com/gate"),
	brokenPod("scheduler", sleeper, "schedulerName: other,", `scheduler "other"`),
	brokenPod("no-claim", sleeper, "volumes: [{name: v, persistentVolumeClaim: {claimName: absent}}],", "absent"),
	brokenPod("registry", `image: "127.0.0.1:1/no/such:1"`, "", "cannot pull image 127.0.0.1:1/no/such:1"),
	brokenPod("image-name", `image: "Not:A:Name"`, "", "cannot get its image", "Not:A:Name"),
	brokenPod("never-pull", "image: absent, imagePullPolicy: Never", "", "pull policy of Never"),
	brokenPod("pull-secret", `image: "127.0.0.1:1/private:1"`, "imagePullSecrets: [{name: absent}],", "FailedToRetrieveImagePullSecret", "absent"),
	brokenPod("no-configmap", sleeper+", volumeMounts: [{name: v, mountPath: /v}]", "volumes: [{name: v, configMap: {name: absent}}],", "config map absent", "does not exist"),
	brokenPod("no-secret", sleeper+", envFrom: [{secretRef: {name: absent}}]", "", `secret "absent" not found`),
	brokenPod("no-key", sleeper+", env: [{name: A, valueFrom: {configMapKeyRef: {name: settings, key: absent}}}]", "", "key absent"),
	brokenPod("root", sleeper+", securityContext: {runAsNonRoot: true}", "", "runAsNonRoot"),
	brokenPod("command", "image: busybox, command: [no-such-program]", "", "no-such-program"),
	brokenPod("crash", shell(crashLines), "", "with code 3", "| reading config | password=<masked> | no database"),
	brokenPod("finishes", shell("true"), "", "with code 0", "restartPolicy Always"),
	brokenPod("failed", shell("echo bad input; exit 4"), "restartPolicy: Never,", "Failed", "with code 4", "bad input"),
	brokenPod("init", sleeper, "initContainers: [{name: migrate, "+shell("echo no schema; exit 5")+"}],", "container migrate", "with code 5", "no schema"),
	brokenPod("oom", "image: busybox, command: [dd, if=/dev/zero, of=/dev/null, bs=200M], resources: {limits: {memory: 32Mi}}", "", "OOMKilled", "its limit is 32Mi"),
	brokenPod("readiness", sleeper+", readinessProbe: {tcpSocket: {port: 8081}}", "", "failing its readiness probe", "8081"),
	brokenPod("liveness", sleeper+", livenessProbe: {httpGet: {port: 8081}, periodSeconds: 1, failureThreshold: 1}", "", "killed because it failed its liveness probe", "8081"),
	brokenPod("startup", sleeper+", startupProbe: {tcpSocket: {port: 8082}, periodSeconds: 1, failureThreshold: 1}", "", "its startup probe", "8082"),
	brokenPod("hook", sleeper+`, lifecycle: {postStart: {exec: {command: ["false"]}}}`, "", "its postStart hook failed"),
	brokenPod("readiness-gate", sleeper, "readinessGates: [{conditionType: example.com/ready}],", "example.com/ready"),
	brokenWorkload("Deployment", "restarted", shell("test -e /v/ran && exec sleep 1000; touch /v/ran; echo lost connection; exit 6")+", volumeMounts: [{name: v, mountPath: /v}]",
		"volumes: [{name: v, emptyDir: {}}],", "its pod is ready, but", "restarted 1 time", "with code 6", "lost connection"),
	brokenWorkload("Deployment", "no-account", sleeper, "serviceAccountName: absent,", `"absent" not found`),
	brokenWorkload("StatefulSet", "no-priority", sleeper, "priorityClassName: absent,", "FailedCreate", "PriorityClass"),
	brokenWorkload("DaemonSet", "no-runtime", sleeper, "runtimeClassName: absent,", "FailedCreate", "RuntimeClass"),
	{
		"job/migration", "{apiVersion: batch/v1, kind: Job, metadata: {name: migration}, spec: " + jobSpec(shell("echo table exists; exit 7"), "") + "}",
		[]string{"has failed", "with code 7", "table exists"},
	},
	{
		"cronjob/report", `{apiVersion: batch/v1, kind: CronJob, metadata: {name: report}, spec: {schedule: "0 0 1 1 *", jobTemplate: {spec: ` + jobSpec(shell("echo no mail server; exit 8"), "") + "}}}",
		[]string{"its last Job failed", "with code 8", "no mail server"},
	},
	{"persistentvolumeclaim/classless", claimYAML("classless", "storageClassName: gp3,"), []string{`no StorageClass "gp3"`}},
	{
		"horizontalpodautoscaler/aimless", "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: aimless}, spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: absent}}}",
		[]string{"AbleToScale=False", "absent"},
	},
	brokenService("typo", "wbe", "targetPort: 8080", "no pod has the labels app=wbe"),
	brokenService("port-name", "web", "targetPort: http", `port named "http"`),
	brokenService("target-port", "web", "targetPort: 3000", "has targetPort 3000", "it listens on 8080"),
	brokenService("protocol", "web", "targetPort: 8080, protocol: UDP", "UDP port 8080", "with TCP"),
	brokenService("loopback", "local", "targetPort: 8080", "listens only on loopback (127.0.0.1:8080)"),
	brokenService("denied", "closed", "targetPort: 8080", "blocked by NetworkPolicy deny-all"),
	brokenService("no-client", "guarded", "targetPort: 8080", "blocked by NetworkPolicy only-frontend", "select no existing pod"),
	{"ingress/no-backend", ingressYAML("no-backend", "a", "absent"), []string{"absent"}},
	{
		"ingress/bad-backend", documents(ingressYAML("bad-backend", "b", "backend"), serviceYAML("backend", "web", "targetPort: 3001")),
		[]string{"a backend has a problem", "has targetPort 3001"},
	},
	// The test gives this host to an Ingress of another namespace first.
	{"ingress/taken", ingressYAML("taken", "taken", "web"), []string{"belongs to the older Ingress (in another namespace)"}},
	{
		"deployment/sleepless", `{apiVersion: apps/v1, kind: Deployment, metadata: {name: sleepless, annotations: {troupe.sh/scale-to-zero-after: 1s}},
  spec: {selector: {matchLabels: {app: sleepless}}, template: {metadata: {labels: {app: sleepless}}, spec: ` + podSpec(sleeper, "") + "}}}",
		[]string{"cannot scale to zero", "no Service"},
	},
	brokenWorkload("Deployment", "quota", sleeper+", resources: {limits: {example.com/gpu: 1}}", "", "exceeded quota: gpus"),
}

// The other team's namespace and objects share this word, so that one search finds any leak.
const secretWord = "payroll"

// teamUser runs the CLI with a credential that is bound to a role in the namespace team.
type teamUser struct {
	host       *lab.Host
	credential string
	deadline   time.Time // shared, so that failing cases do not each wait for the whole timeout
}

func newTeamUser(t *testing.T, h *lab.Host, name, role string) teamUser {
	file := filepath.Join(t.TempDir(), name)
	h.Troupe("credential", "create", "--user", name, file)
	h.Troupe("create", "rolebinding", name, role, "--user", name)
	return teamUser{h, file, time.Now().Add(e2e.Timeout)}
}

func (u teamUser) timeout() time.Duration { return max(time.Until(u.deadline), 20*time.Second) }

// run returns the output with its whitespace normalized. It fails the test if the output names
// something of the other team that args do not.
func (u teamUser) run(t *testing.T, args string) (string, int) {
	t.Helper()
	out, stderr, code := u.host.For(t).TryTroupe("", append([]string{"--credential", u.credential, "-n", "team"}, strings.Fields(args)...)...)
	out = strings.Join(strings.Fields(out+stderr), " ")
	if strings.Contains(out, secretWord) && !strings.Contains(args, secretWord) {
		t.Fatalf("troupe %s reveals another namespace: %s", args, out)
	}
	return out, code
}

// sees waits until the command succeeds and prints all of want in order.
func (u teamUser) sees(t *testing.T, args string, want ...string) (out string) {
	t.Helper()
	lab.Eventually(t, u.timeout(), "troupe "+args, func() error {
		var code int
		out, code = u.run(t, args)
		rest := out
		for _, w := range want {
			var ok bool
			if _, rest, ok = strings.Cut(rest, w); !ok || code != 0 {
				return fmt.Errorf("%q is missing: exit code %d: %s", w, code, out)
			}
		}
		return nil
	})
	return out
}

func (u teamUser) isDenied(t *testing.T, args string) {
	t.Helper()
	if out, code := u.run(t, args); code == 0 || !strings.Contains(strings.ToLower(out), "forbidden") {
		t.Errorf("troupe %s: exit code %d, want a denial: %s", args, code, out)
	}
}

// All mistakes are made at the same time on one node, and a user with the role view diagnoses them.
func TestAUserWithViewFindsEachMistake(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "busybox")
	h.Troupe("create", "namespace", secretWord)
	h.Namespace = secretWord
	h.TroupeIn(documents(podYAML(secretWord, shell(crashLines), ""), ingressYAML(secretWord, "taken", secretWord), claimYAML(secretWord, "")), "apply", "-f", "-")
	beforeTeam := time.Now().Add(-time.Second) // a creationTimestamp is rounded down
	h.Troupe("create", "namespace", "team")
	h.Namespace = "team"
	h.Troupe("create", "role", "no-logs", "--verb=get,list", "--resource=pods")
	viewer, podReader := newTeamUser(t, h, "viewer", "--clusterrole=view"), newTeamUser(t, h, "pod-reader", "--role=no-logs")
	h.Troupe("create", "quota", "gpus", "--hard=requests.example.com/gpu=0")
	e2e.WaitOutput(t, h, "example.com/gpu", "get", "quota", "gpus", "-o", "jsonpath={.status.used}")
	all := []string{healthy}
	for _, m := range mistakes {
		all = append(all, m.manifest)
	}
	h.TroupeIn(documents(all...), "apply", "-f", "-")
	h.Troupe("create", "job", "report-1", "--from=cronjob/report")

	for _, m := range mistakes {
		t.Run(m.object, func(t *testing.T) { viewer.sees(t, "why "+m.object, m.want...) })
	}
	t.Run("the list has every mistake", func(t *testing.T) {
		lab.Eventually(t, viewer.timeout(), "troupe why -A", func() error {
			out, _ := viewer.run(t, "why -A")
			for _, m := range mistakes {
				if !strings.Contains(out, " "+m.object+" ") {
					return fmt.Errorf("%s is missing: %s", m.object, out)
				}
			}
			if strings.Contains(out, "service/web ") || strings.Contains(out, "pod/web ") {
				return fmt.Errorf("a healthy object is listed: %s", out)
			}
			return nil
		})
	})
	t.Run("the list names a rejection by admission", func(t *testing.T) { viewer.sees(t, "why", "exceeded quota") })
	t.Run("a connection is followed to its first failing step", func(t *testing.T) {
		for args, want := range map[string][]string{
			"--from closed --to web:80":         {"listens on port 8080", "All steps pass."},
			"--from memory --to web:80":         {"lacks memory", "fails is: client."},
			"--from closed --to wbe:80":         {"no Service wbe", "fails is: DNS."},
			"--from guarded --to web:80":        {"dnsPolicy Default", "fails is: DNS."},
			"--from closed --to web.team:8080":  {"8080 is the targetPort", "fails is: Service."},
			"--from closed --to typo:80":        {"app=wbe", "fails is: endpoints."},
			"--from local --to web:80":          {"no-egress", "fails is: egress policy."},
			"--from web --to denied:80":         {"deny-all", "fails is: ingress policy."},
			"--from closed --to target-port:80": {"3000", "fails is: socket."},
		} {
			viewer.sees(t, "why "+args, want...)
		}
	})
	t.Run("view is enough for the namespace", func(t *testing.T) {
		viewer.sees(t, "version", "Agent: troupe")
		viewer.sees(t, "history configmap/settings", "root", "created")
		viewer.sees(t, "trace deployment/no-account", "deployments.apps/team")
		viewer.sees(t, "volume ls", "data Bound "+h.Name, "%) web")
		viewer.sees(t, "top", "team/web")
		viewer.sees(t, "get --raw /dashboard/", "problems", "crash")
		viewer.sees(t, "get --raw /dashboard/pods", "crash")
		viewer.sees(t, "get --raw /dashboard/logs?of=pods/team/crash", "no database")
		viewer.sees(t, "get --raw /dashboard/events?q=warning", "Pod in team")
		viewer.sees(t, "get --raw /dashboard/persistentvolumeclaims", "data", "Bound", "MiB</span>")
		viewer.sees(t, "get --raw /dashboard/ingresses.networking.k8s.io?q=taken", "Stuck", "taken.example.test")
		viewer.sees(t, "get --raw /dashboard/changes", "team")
		viewer.sees(t, "get --raw /dashboard/find?q=r", "crash")
		viewer.sees(t, "get --raw /dashboard/trace?of=deployments.apps/team/no-account", "control/controllers/deployments/team.no-account")
		viewer.sees(t, "get --raw /dashboard/object?of=services/team/target-port", "has targetPort 3000")
	})
	t.Run("view reveals nothing else", func(t *testing.T) {
		for _, args := range []string{
			"why -n " + secretWord, "why --from web --to " + secretWord + "." + secretWord + ":80",
			"history secret/token", "history secrets", "history pods -A", "history nodes", "history pods -n " + secretWord,
			"trace secret/token", "trace pod/" + secretWord + " -n " + secretWord,
			"volume ls -A", "top -n " + secretWord, "actors",
			"get --raw /dashboard/actors", "get --raw /dashboard/nodes", "get --raw /dashboard/secrets",
			"get --raw /dashboard/object?of=pods/" + secretWord + "/" + secretWord,
			"get --raw /dashboard/logs?of=pods/" + secretWord + "/" + secretWord,
		} {
			viewer.isDenied(t, args)
		}
		if out := viewer.sees(t, "get --raw /dashboard/changes?q=secrets", "Changes"); strings.Contains(out, "token") {
			t.Errorf("the dashboard shows the history of a Secret: %s", out)
		}
	})
	t.Run("view is enough for the namespace's past", func(t *testing.T) { checkPastWithView(t, h.For(t), viewer, beforeTeam) })
	t.Run("log lines need pods/log", func(t *testing.T) {
		podReader.isDenied(t, "get --raw /dashboard/logs?of=pods/team/crash")
		for _, args := range []string{"why pod/crash -o json", "why", "get --raw /dashboard/object?of=pods/team/crash"} {
			out := podReader.sees(t, args, "with code 3")
			if strings.Contains(out, "last output") || strings.Contains(out, "; logged: ") || strings.Contains(out, `"output": [ "`) {
				t.Errorf("troupe %s shows log lines: %s", args, out)
			}
		}
	})
}
