package hangs

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab/apps"
)

var processRows = []row{
	{
		name:    "actor",
		fault:   "An actor hangs in a message",
		outcome: "The agent saves all stacks and restarts (`AgentHung`). Containers keep running.",
		nodes:   oneAndThree, setup: setup{stuckActor: true}, run: stuckActor,
	},
	{
		name:    "containerd",
		fault:   "The agent's own containerd hangs",
		outcome: "It is replaced within three minutes (`ProcessRestarted`). Apps keep serving, also those with exec probes. Meanwhile the node is `NotReady`, but keeps its pods.",
		nodes:   oneAndThree, run: hungContainerd,
		harm: []apps.Harm{apps.DelayedJobs},
	},
	{
		name:    "host-containerd",
		fault:   "The host's containerd hangs",
		outcome: "`troupe why` reports `ProcessUnresponsive`, and you must restart it. Apps keep serving, or fail over.",
		nodes:   oneAndThree, setup: setup{hostContainerd: true, pinned: true}, run: hungHostContainerd,
		harm: []apps.Harm{apps.DelayedJobs},
	},
	{
		name:    "shim",
		fault:   "A pod's shim hangs, and its container exits",
		outcome: "The shim is killed (`ShimKilled`), and the container runs again within three minutes.",
		nodes:   oneAndThree, shared: true, run: hungShim,
	},
	{
		name:    "shim-healthy-app",
		fault:   "A pod's shim hangs, and its container logs little",
		outcome: "`troupe why` reports `ShimUnresponsive`. The app keeps serving, and its exec probes keep running.",
		nodes:   oneAndThree, shared: true, run: hungShimOfHealthyApp,
	},
	{
		name:    "shim-logging-app",
		fault:   "A pod's shim hangs, and its container logs every request",
		outcome: "The app blocks on its output. Once its liveness probe has failed and its grace period has passed, the shim is killed and the container restarts.",
		nodes:   oneNode, run: hungShimOfLoggingApp,
		harm: []apps.Harm{apps.FailedRequests, apps.Restarts},
	},
	{
		name:    "shim-deleted-pod",
		fault:   "A pod with a hung shim and a `preStop` hook is deleted",
		outcome: "The pod and its processes are gone within three minutes.",
		nodes:   oneAndThree, shared: true, run: hungShimOfDeletedPod,
	},
	{
		name:    "shim-and-containerd",
		fault:   "A pod's shim hangs, and then the agent's own containerd",
		outcome: "Both are replaced, and the pod's container restarts within three minutes.",
		nodes:   oneNode, setup: setup{pinned: true}, run: hungShimAndContainerd,
		harm: []apps.Harm{apps.DelayedJobs},
	},
	{
		name:    "runc",
		fault:   "runc hangs before it starts a container",
		outcome: "It is killed, and the container starts within three minutes. This does not count as a restart.",
		nodes:   oneAndThree, shared: true, run: hungRunc,
	},
	{
		name:    "keeper",
		fault:   "The keeper, which collects container logs, hangs",
		outcome: "It is replaced within three minutes. No log line is lost, and an app that blocks on its output is not restarted.",
		nodes:   oneAndThree, run: hungKeeper,
		harm: []apps.Harm{apps.FailedRequests, apps.DelayedJobs},
	},
	{
		name:    "ingress",
		fault:   "The ingress proxy hangs",
		outcome: "It is replaced within three minutes. Until then, requests to that node's ingress fail.",
		nodes:   oneAndThree, setup: setup{ingress: true}, run: hungIngress,
	},
	{
		name:    "mounter",
		fault:   "The mounter of CSI, NFS and iSCSI volumes hangs",
		outcome: "It is replaced within three minutes. Mounted volumes stay usable.",
		nodes:   oneAndThree, setup: setup{mounter: true}, run: hungMounter,
	},
	{
		name:    "wireguard",
		fault:   "wireguard-go hangs",
		outcome: "It is replaced within three minutes. Until then, the node is unreachable, so its pods can [fail over](failures.md).",
		nodes:   threeNodes, setup: setup{wireGuard: true, pinned: true}, run: hungWireGuard,
		harm: []apps.Harm{apps.FailedRequests, apps.FailedWrites, apps.Restarts, apps.LostJobs, apps.LostContainerFiles, apps.SecondCopies},
	},
}

// logEverySecond is a script whose output [e2e.LogNumbers] parses.
const logEverySecond = `trap exit TERM; n=0; while sleep 1; do let n++; echo line $n; done`

func (s *scenario) awaitReplaced(pid int) {
	s.t.Helper()
	s.awaitExit(pid)
	s.awaitEvent(s.victim.Name, "ProcessRestarted")
}

func stuckActor(s *scenario) {
	pid := s.pidOf(agent)
	delete(s.protectedProcesses, pid)
	must.Succeed(s.t, os.WriteFile(s.trigger, nil, 0o644))
	s.awaitExit(pid)
	s.awaitEvent(s.victim.Name, "AgentHung")
	s.awaitWhy("node "+s.victim.Name, "AgentHung", "node/defective")
	report := must.Get(os.ReadFile(filepath.Join(s.victim.Data, "last-crash.log")))(s.t)
	if !strings.Contains(string(report), "defectiveActor.Receive") {
		s.t.Error("last-crash.log lacks the stack of the stuck actor")
	}
	s.runPod(app{name: "new"})
}

func hungContainerd(s *scenario) {
	s.startProbedApp()
	s.heals(func() {
		pid := s.hang(containerd)
		s.runPod(app{name: "new"})
		s.awaitReplaced(pid)
	})
	s.hold(aftermath)
}

func hungHostContainerd(s *scenario) {
	s.startProbedApp()
	resume := s.pause(s.pidOf(containerd))
	s.awaitEvent(s.victim.Name, "ProcessUnresponsive")
	s.awaitWhy("node "+s.victim.Name, "ProcessUnresponsive", "containerd")
	s.hold(time.Minute) // the agent's own containerd would have been replaced
	resume()
	s.runPod(app{name: "new"})
}

func hungShim(s *scenario) {
	container, shim := s.processesOf(s.runPod(app{name: "app"}))
	url := s.expose("app")
	s.heals(func() {
		s.pause(shim)
		must.Succeed(s.t, syscall.Kill(container, syscall.SIGKILL))
		s.awaitPod("app", "has restarted", func(p *corev1.Pod) bool { return restarts(p) == 1 && e2e.IsReady(p) })
		s.awaitBackends(url, 1)
	})
	s.awaitExit(shim)
	s.awaitEvent("app", "ShimKilled")
}

func hungShimOfHealthyApp(s *scenario) {
	s.startProbedApp()
	resume := s.pauseShimOf("probed")
	resumeDatabase := s.ordinary().pauseShimOf("postgres")
	s.hold(beyondWatchdogs)
	s.awaitEvent("probed", "ShimUnresponsive")
	s.awaitWhy("pod probed", "ShimUnresponsive")
	resume()
	resumeDatabase()
	s.hold(aftermath)
	s.checkNoEvent("ShimKilled", "Killing")
}

// pauseShimOf stops the shim of an app's only pod.
func (s *scenario) pauseShimOf(name string) (resume func()) {
	_, shim := s.processesOf(&s.awaitReady(name, 1)[0])
	return s.pause(shim)
}

func hungShimOfLoggingApp(s *scenario) {
	s = s.ordinary()
	s.pauseShimOf("site")
	s.awaitEvent("site", "ShimKilled")
	s.awaitPod("site", "has restarted", func(p *corev1.Pod) bool { return restarts(p) == 1 && e2e.IsReady(p) })
}

func hungShimOfDeletedPod(s *scenario) {
	const preStop = `lifecycle: {preStop: {exec: {command: ["true"]}}}`
	container, shim := s.processesOf(s.runPod(app{name: "app", container: []string{preStop}}))
	s.heals(func() {
		s.pause(shim)
		s.troupe("delete", "pod", "app", "--wait=false")
		s.awaitGone("app")
		s.awaitExit(container)
		s.awaitExit(shim)
	})
}

func hungShimAndContainerd(s *scenario) {
	_, shim := s.processesOf(s.runPod(app{name: "app"}))
	s.heals(func() {
		s.pause(shim)
		s.awaitReplaced(s.hang(containerd))
		s.awaitPod("app", "has restarted", func(p *corev1.Pod) bool { return restarts(p) == 1 && e2e.IsReady(p) })
	})
	s.awaitExit(shim)
	s.awaitEvent("app", "ShimKilled")
}

func hungRunc(s *scenario) {
	awaitHang := s.hangRunc("app", "run", beforeItsWork)
	s.heals(func() {
		s.createPod(app{name: "app"})
		s.awaitExit(awaitHang())
		s.awaitFirstRun("app")
	})
	s.awaitEvent("app", "Failed")
}

// awaitFirstRun waits until an app's pod is ready, and checks that it has not restarted.
func (s *scenario) awaitFirstRun(name string) {
	s.t.Helper()
	if p := s.awaitPod(name, "is ready", e2e.IsReady); restarts(p) != 0 {
		s.t.Errorf("pod %s has %d restarts, want none", p.Name, restarts(p))
	}
}

// serveVerbosely is like serve, but /cgi-bin/log writes more than a pipe holds to the log before it responds.
const serveVerbosely = `mkdir /tmp/cgi-bin
printf '%s\n' '#!/bin/sh' 'seq -s, 30000 >&2' 'echo Content-Type: text/plain' echo >/tmp/cgi-bin/log
chmod +x /tmp/cgi-bin/log
` + serve

func hungKeeper(s *scenario) {
	const liveness = "livenessProbe: {httpGet: {port: 8080, path: /cgi-bin/log}, periodSeconds: 3, timeoutSeconds: 5}"
	s.createPod(app{name: "verbose", script: serveVerbosely, container: []string{liveness}})
	s.protect("verbose", 1)
	s.createPod(app{name: "logger", script: logEverySecond})
	s.protect("logger", 1)
	s.heals(func() {
		pid := s.hang(keeper)
		s.createPod(app{name: "job", script: "echo done", spec: []string{"restartPolicy: Never"}})
		s.runPod(app{name: "new", script: logEverySecond})
		s.awaitReplaced(pid)
		s.awaitOutput("logs new", "line 1\n", "line 5\n")
		s.awaitPod("job", "has succeeded", e2e.InPhase(corev1.PodSucceeded))
		s.awaitOutput("logs job", "done\n")
	})
	s.awaitOutput("events", "while troupe-keeper")
	s.awaitOutput("logs logger", "line 1\n", "line 90\n")
	e2e.CheckConsecutive(s.t, "the log", e2e.LogNumbers(s.t, s.server.Troupe("logs", "logger")))
}

func hungIngress(s *scenario) {
	s.heals(func() {
		s.duringOutage(func() { s.awaitReplaced(s.hang(ingressProxy)) }, s.ingressClient)
	})
}

func hungMounter(s *scenario) {
	s.troupe("exec", "-n", "default", "mounted", "--", "touch", "/data/kept")
	s.heals(func() {
		pid := s.hang(mounter)
		s.runPod(app{name: "new", spec: []string{csiVolume}, container: []string{mountData}})
		s.awaitReplaced(pid)
	})
	s.troupe("exec", "-n", "default", "mounted", "--", "rm", "/data/kept")
}

func hungWireGuard(s *scenario) {
	s.heals(func() {
		s.duringOutage(func() { s.awaitReplaced(s.hang(wireGuardGo)) }, s.serviceClient)
		s.runPod(app{name: "new"})
	})
}
