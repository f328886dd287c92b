package hangs

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/apps"
)

var callRows = []row{
	{
		name:    "read",
		fault:   "A call that only reads, such as listing containers, gets no response",
		outcome: "It is reported as `CallOverdue`, cancelled and retried.",
		nodes:   oneAndThree, setup: setup{hostContainerd: true, pinned: true}, run: hungRead,
		harm: []apps.Harm{apps.DelayedJobs},
	},
	{
		name:    "start-once",
		fault:   "A start hangs after the program of a container with `restartPolicy: Never` has begun",
		outcome: "The program runs only once, and its exit code counts.",
		nodes:   oneAndThree, shared: true, run: startsOnce,
	},
	{
		name:    "probe",
		fault:   "The runtime hangs before it starts an exec probe",
		outcome: "The probe has no result, unless the container is throttled at its CPU limit. The container is not restarted. Later probes count again.",
		nodes:   oneAndThree, shared: true, run: hungProbe,
	},
	{
		name:    "hook-not-started",
		fault:   "The runtime hangs before it starts a `postStart` hook",
		outcome: "The hook is retried (`HookDelayed`). Until then, the container keeps running and is not ready.",
		nodes:   oneAndThree, shared: true, run: hookNotStarted,
	},
	{
		name:    "hook",
		fault:   "A `postStart` hook does not finish",
		outcome: "It is reported as `CallOverdue`, and is not cancelled.",
		nodes:   oneAndThree, shared: true, run: hungHook,
	},
	{
		name:    "backup-hook",
		fault:   "The runtime hangs before it starts a `before-backup` hook",
		outcome: "That backup fails, and the app keeps running.",
		nodes:   oneAndThree, shared: true, run: backupHookNotStarted,
	},
	{
		name:    "file-system",
		fault:   "A volume's file system hangs while a pod starts",
		outcome: "The call is reported as `CallOverdue`, and is not cancelled. Other pods still start.",
		nodes:   oneAndThree, shared: true, run: hungFileSystem,
	},
	{
		name:    "pull",
		fault:   "A registry stops sending an image",
		outcome: "The pull fails, and is retried.",
		nodes:   oneAndThree, shared: true, run: hungPull,
	},
	{
		name:    "stream",
		fault:   "An `exec` session is silent for minutes",
		outcome: "It stays open, because streams have no deadline.",
		nodes:   oneAndThree, shared: true, run: silentStream,
	},
}

func postStart(script string) string {
	return fmt.Sprintf("lifecycle: {postStart: {exec: {command: [sh, -c, %q]}}}", script)
}

// withHostDirectory mounts a directory of the test at /data.
func withHostDirectory(dir string, a app) app {
	a.spec = append(a.spec, fmt.Sprintf("volumes: [{name: data, hostPath: {path: %q, type: DirectoryOrCreate}}]", dir))
	a.container = append(a.container, mountData)
	return a
}

// recordRun is a script whose runs checkRanOnce counts.
const recordRun = "echo >>/data/runs"

func (s *scenario) checkRanOnce(dir string) {
	s.t.Helper()
	if runs := len(must.Get(os.ReadFile(filepath.Join(dir, "runs")))(s.t)); runs != 1 {
		s.t.Errorf("the script ran %d times, want once", runs)
	}
}

// awaitOverdue waits until a pod's call is reported in an Event, by "why", by "actors" and in metrics.
func (s *scenario) awaitOverdue(pod, call string) {
	s.t.Helper()
	s.awaitEvent(pod, "CallOverdue")
	s.awaitWhy("pod "+pod, "CallOverdue")
	s.awaitOutput("actors --hot -A", call)
	metrics := s.troupe("get", "--raw", "/api/v1/nodes/"+s.victim.Name+"/proxy/metrics")
	for _, want := range []*regexp.Regexp{oldCallMetric, overdueCallMetric} {
		if !want.MatchString(metrics) {
			s.t.Errorf("no metric of %s matches %s", s.victim.Name, want)
		}
	}
}

var (
	oldCallMetric     = regexp.MustCompile(`troupe_actor_oldest_call_seconds\{.*\} \d{3}`) // at least 100
	overdueCallMetric = regexp.MustCompile(`troupe_actor_overdue_calls\{.*\} [1-9]`)
)

// hungRead stops a containerd that Troupe does not replace, so only a deadline can end the calls to it.
func hungRead(s *scenario) {
	resume := s.pause(s.pidOf(containerd))
	s.createPod(app{name: "app"})
	s.awaitEvent("", "CallOverdue")
	s.awaitOutput("events -A", "was canceled")
	resume()
	s.awaitFirstRun("app")
}

func startsOnce(s *scenario) {
	dir := s.t.TempDir()
	awaitHang := s.hangRunc("job", "run", afterItsWork)
	s.createPod(withHostDirectory(dir, app{name: "job", script: recordRun + "; exit 7", spec: []string{"restartPolicy: Never"}}))
	s.awaitExit(awaitHang())
	p := s.awaitPod("job", "has failed", e2e.InPhase(corev1.PodFailed))
	if exit := p.Status.ContainerStatuses[0].State.Terminated; exit == nil || exit.ExitCode != 7 {
		s.t.Errorf("got %s, want exit code 7", e2e.ContainerStates(p))
	}
	s.hold(aftermath)
	s.checkRanOnce(dir)
}

func hungProbe(s *scenario) {
	const probe = `livenessProbe: {exec: {command: [test, "!", -e, /tmp/sick]}, timeoutSeconds: 10, failureThreshold: 1}`
	s.runPod(app{name: "app", container: []string{probe}})
	awaitHang := s.hangRunc("app", "exec", beforeItsWork)
	s.awaitExit(awaitHang())
	s.hold(aftermath)
	s.awaitFirstRun("app")

	s.troupe("exec", "app", "--", "touch", "/tmp/sick")
	s.awaitPod("app", "has restarted", func(p *corev1.Pod) bool { return restarts(p) == 1 })
}

func hookNotStarted(s *scenario) {
	dir := s.t.TempDir()
	awaitHang := s.hangRunc("app", "exec", beforeItsWork)
	s.createPod(withHostDirectory(dir, app{name: "app", container: []string{postStart(recordRun)}}))
	awaitHang()
	s.awaitFirstRun("app")
	s.checkRanOnce(dir)
	s.awaitEvent("app", "HookDelayed")
}

func hungHook(s *scenario) {
	dir := s.t.TempDir()
	hook := postStart(recordRun + "; until [ -e /data/finish ]; do sleep 2; done")
	s.createPod(withHostDirectory(dir, app{name: "app", container: []string{hook}}))
	s.awaitOverdue("app", "run lifecycle hook")
	s.hold(aftermath)
	if e2e.IsReady(e2e.Pod(s.t, s.server, "app")) {
		s.t.Error("the pod is ready before its hook has finished")
	}
	must.Succeed(s.t, os.WriteFile(filepath.Join(dir, "finish"), nil, 0o644))
	s.awaitFirstRun("app")
	s.checkRanOnce(dir)
}

func backupHookNotStarted(s *scenario) {
	s.troupe("volume", "repository", "default", s.server.Name+":"+filepath.Join(s.server.Dir, "backups"))
	s.apply(`apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}`)
	const volume = "volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]"
	s.deployOnVictim(app{name: "app", spec: []string{volume}, container: []string{mountData}})
	s.protect("app", 1)
	s.troupe("annotate", "pods", "--all", "troupe.sh/before-backup=true")
	awaitHang := s.hangRunc("app", "exec", beforeItsWork)
	if out, stderr, code := s.server.TryTroupe("", "volume", "backup", "data"); code != 1 {
		s.t.Errorf("the backup exited with code %d, want 1: %s%s", code, out, stderr)
	}
	s.awaitExit(awaitHang())
	s.troupe("volume", "backup", "data")
}

func hungFileSystem(s *scenario) {
	disk := lab.NewDisk(s.t)
	resume := disk.Stall(s.t)
	s.createPod(withHostDirectory(filepath.Join(disk.Dir, "new"), app{name: "app"}))
	s.awaitOverdue("app", "mount volumes")
	s.runPod(withHostDirectory(s.t.TempDir(), app{name: "other"}))
	resume()
	s.awaitFirstRun("app")
}

func hungPull(s *scenario) {
	registry := s.startSlowRegistry(24 * time.Hour)
	s.createPod(app{name: "app", image: registry.image})
	s.awaitEvent("app", "Failed")
	s.awaitFirstRun("app")
}

func silentStream(s *scenario) {
	s.runPod(app{name: "app"})
	session := s.server.TroupeCommand(s.t.Context(), "exec", "app", "--", "sleep", fmt.Sprint(beyondWatchdogs.Seconds()))
	if out, err := session.CombinedOutput(); err != nil {
		s.t.Errorf("the session failed: %v: %s", err, out)
	}
	for _, e := range must.Get(s.events("CallOverdue"))(s.t) {
		if e.Namespace == s.namespace { // other rows can delay the node's own calls
			s.t.Errorf("a call of the pod is reported: %s", e.Message)
		}
	}
}
