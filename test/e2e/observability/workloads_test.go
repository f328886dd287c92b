//go:build integration && long

package observability_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// scriptsYAML has programs that cannot be executed. "foreign" is only the start of an ELF header.
const scriptsYAML = `{apiVersion: v1, kind: ConfigMap, metadata: {name: scripts}, data: {
  crlf.sh: "#!/bin/sh\r\nsleep 1000\r\n", bash.sh: "#!/bin/bash\nsleep 1000\n", bare.sh: "sleep 1000\n", httpd.conf: "E404:/s/error\n", error: "no database"},
  binaryData: {foreign: f0VMRgIBAQA=}}`

// workloadMistakes returns broken workloads. After the name, brokenPod and brokenWorkload take container fields, pod
// fields, and the texts that the diagnostic command "troupe why" must print in order. sleeper is an idle busybox
// container, and shell one that runs a script (mistakes_test.go). defaultMode 493 is 0755.
func workloadMistakes() []mistake {
	const (
		scripts = "volumes: [{name: v, configMap: {name: scripts, defaultMode: 493}}],"
		once    = "restartPolicy: Never,"
		mounted = ", volumeMounts: [{name: v, mountPath: /s}]"
	)
	run := func(command string) string { return "image: busybox, command: [" + command + "]" }
	cron := func(name, spec, container string, want ...string) mistake {
		return mistake{"cronjob/" + name, fmt.Sprintf(`{apiVersion: batch/v1, kind: CronJob, metadata: {name: %s}, spec: {schedule: "@every 20s", %s, jobTemplate: {spec: %s}}}`, name, spec, jobSpec(container, "")), want}
	}
	return []mistake{
		brokenWorkload("Deployment", "no-node", sleeper, "nodeName: absent,", "no such node"),
		brokenWorkload("DaemonSet", "nowhere", sleeper, "nodeSelector: {disk: tape},", "no node matches"),
		brokenPod("crlf", run("/s/crlf.sh")+mounted, scripts, "has Windows line endings"),
		brokenPod("interpreter", run("/s/bash.sh")+mounted, once+scripts, `lacks the script's interpreter "/bin/bash"`),
		brokenPod("shebang", run("/s/bare.sh")+mounted, once+scripts, "does not name its interpreter"),
		brokenPod("architecture", run("/s/foreign")+mounted, once+scripts, "another CPU architecture"),
		brokenPod("mode", run("/s/bash.sh")+mounted, "volumes: [{name: v, configMap: {name: scripts}}],", "defaultMode"),
		brokenPod("one-string", run("sleep 1000"), once, "in one string"),
		brokenPod("over-file", sleeper+", volumeMounts: [{name: v, mountPath: /bin/sleep}]", once+scripts, "add a subPath"),
		brokenPod("hidden", run("/bin/sleep")+", volumeMounts: [{name: v, mountPath: /bin}]", once+scripts, "hides what the image has in /bin"),
		brokenPod("subpath", sleeper+", volumeMounts: [{name: v, mountPath: /app.conf, subPath: typo}]", scripts, "subPath typo", "no such key"),
		brokenPod("read-only", shell("touch /pid")+", securityContext: {readOnlyRootFilesystem: true}", once, "it has readOnlyRootFilesystem"),
		brokenPod("owner", shell("mkdir -m 0 /s/d; touch /s/d/f")+mounted+", securityContext: {runAsUser: 1000}", once+"volumes: [{name: v, emptyDir: {}}],", "fsGroup"),
		brokenPod("low-port", run(`httpd, -f, -p, "81"`), once+`securityContext: {runAsUser: 1000, sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "1024"}]},`, "privileged port"),
		brokenPod("waiting-init", sleeper, "initContainers: [{name: wait, "+shell("echo waiting for db; sleep 1000")+"}],", "container wait is an init container", "waiting for db"),
		brokenPod("probe-port", shell("echo serving; httpd -f -p 8080")+", readinessProbe: {httpGet: {port: 80}}", "", "connection refused", "it listens on 8080", "serving"),
		brokenPod("probe-body", shell("httpd -f -p 8080 -c /s/httpd.conf")+mounted+", readinessProbe: {httpGet: {port: 8080, path: /absent}}", scripts, "404; response: no database"),
		brokenPod("flapping", shell("for i in 1 2 3 4 5 6 7 8; do timeout 3 httpd -f -p 8080; sleep 2; done; httpd -f -p 8080")+", readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, failureThreshold: 1}", "", "lost its readiness"),
		brokenWorkload("Deployment", "throttled", shell("while :; do :; done")+", resources: {limits: {cpu: 20m}}", "", "throttled by its CPU limit of 20m"),
		// With cgroup v2, the kernel kills the whole container.
		brokenPod("child-oom", shell("dd if=/dev/zero of=/dev/null bs=200M count=1; sleep 1000")+", resources: {limits: {memory: 32Mi}}", "", "ran out of memory", "32Mi"),
		// The test sets --pod-pids-limit=64, and /dev/shm has 64 MiB.
		brokenPod("forks", shell("(for i in $(seq 100); do sleep 1000 & done); exec sleep 1000"), "", "could not start a process", "at most 64"),
		brokenPod("shm", shell("dd if=/dev/zero of=/dev/shm/f bs=1M count=65; sleep 1000"), "", "full /dev/shm"),
		cron("forgotten", "failedJobsHistoryLimit: 0", shell("exit 1"), "no success", "failedJobsHistoryLimit"),
		cron("hanging", "concurrencyPolicy: Forbid", sleeper, "did not start the run", "concurrencyPolicy is Forbid"),
	}
}

func TestWhyNamesTheMistakesOfWorkloads(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Containerd: lab.StartContainerd(t), Flags: []string{"--pod-pids-limit=64"}}, "busybox")
	h.Troupe("create", "namespace", "team")
	h.Namespace = "team"
	viewer := newTeamUser(t, h, "viewer", "--clusterrole=view")
	h.Troupe("create", "configmap", "settings", "--from-literal=used=1", "--from-literal=unused=1")
	all := []string{scriptsYAML, brokenWorkload("Deployment", "configured", sleeper+", env: [{name: A, valueFrom: {configMapKeyRef: {name: settings, key: used}}}]", "").manifest}
	for _, m := range workloadMistakes() {
		all = append(all, m.manifest)
	}
	h.TroupeIn(documents(all...), "apply", "-f", "-")
	for _, m := range workloadMistakes() {
		t.Run(m.object, func(t *testing.T) { t.Log(viewer.sees(t, "why "+m.object, m.want...)) })
	}
	t.Run("the list includes ready pods", func(t *testing.T) {
		for _, want := range []string{"is throttled", "lost its readiness", "subPath typo", "no node matches", "did not start the run", "Windows line endings"} {
			viewer.sees(t, "why", want)
		}
	})
	// The pod has started with used=1. Its environment is stale only while that key has another value.
	t.Run("configuration", func(t *testing.T) {
		for _, step := range []struct {
			data  string
			stale bool
		}{{`"unused":"2"`, false}, {`"used":"2"`, true}, {`"used":"1"`, false}} {
			h.For(t).Troupe("patch", "configmap", "settings", "-p", `{"data":{`+step.data+`}}`)
			if out := viewer.sees(t, "why deployment/configured"); strings.Contains(out, "settings changed (data.used)") != step.stale {
				t.Errorf("after %s: %s", step.data, out)
			}
		}
		h.For(t).Troupe("patch", "configmap", "settings", "-p", `{"data":{"used":null}}`)
		viewer.sees(t, "why deployment/configured -o json", "next start will fail", "was changed by root", "data.used")
	})
}
