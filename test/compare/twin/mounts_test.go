//go:build integration && long

package twin

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// Each case runs on a Troupe node and on a real Kubernetes node, and the observed values must be equal; see doc.go.
// $DIR is the case's directory on the node, and $IMAGE is busybox. s.exec(POD, CONTAINER, SCRIPT) and s.onNode return a
// script's output, and the number in awaitRunning is the minimum restart count. compareAlone keeps other cases from
// running in parallel.

// restartable is a container that exits on request; see requestExit.
const restartable = `name: c, image: $IMAGE, command: [sh, -c, 'until [ -e /exit ]; do sleep 1; done; sleep 1']`

// requestExit makes the restartable container of the pod "app" exit.
func (s *side) requestExit() { s.tryExec("app", "c", "touch /exit") }

func (s *side) awaitFailedMount() {
	s.await("a FailedMount Event", func() error {
		if s.kubectl("get", "events", "--field-selector=reason=FailedMount", "-o", "name") == "" {
			return fmt.Errorf("namespace %s has none", s.namespace)
		}
		return nil
	})
}

// A subPath that is replaced or deleted keeps its old mount until the container restarts.
func TestMountsSubPathsAtEachStart(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `
volumes: [{name: d, emptyDir: {}}]
initContainers:
- {name: init, image: $IMAGE, command: [sh, -c, 'cd /d; mkdir dir gone; echo 1 | tee file dir/x gone/x'], volumeMounts: [{name: d, mountPath: /d}]}
containers:
- {`+restartable+`, volumeMounts: [{name: d, mountPath: /d}, {name: d, mountPath: /m/file, subPath: file},
    {name: d, mountPath: /m/dir, subPath: dir}, {name: d, mountPath: /m/gone, subPath: gone}]}`)
		const read = "grep -r . /m | sort; stat -c %a /m/gone"
		s.awaitReady("app")
		s.exec("app", "c", "cd /d; sed -i s/1/2/ file; mv dir old; mkdir dir; echo 2 >dir/x; rm -r gone")
		s.observe("before the restart", s.exec("app", "c", read))
		s.requestExit()
		s.awaitRunning("app", "c", 1)
		s.observe("after the restart", s.exec("app", "c", read))
	})
}

func TestMountsSubPathThroughLinks(t *testing.T) {
	compare(t, func(s *side) {
		s.onNode("cd $DIR; mkdir -p app/1 outside; echo 1 >app/1/x; ln -s $DIR/outside app/current")
		s.createPod("app", `
volumes: [{name: d, hostPath: {path: $DIR/app}}]
containers: [{`+restartable+`, volumeMounts: [{name: d, mountPath: /app, subPath: current}, {name: d, mountPath: /new, subPath: current/new}]}]`)
		s.awaitPod("app", "the link out of the volume is rejected", func(p *corev1.Pod) bool {
			return summarizeState(containerStatus(p, "c").State) == "waiting(CreateContainerConfigError)"
		})
		s.onNode("cd $DIR/app; ln -s $DIR/app/1 next; mv -T next current")
		s.awaitReady("app")
		s.observe("files", s.exec("app", "c", "ls /app"))
	})
}

// A volume that no container mounts is not set up, so its missing source does not block the pod.
func TestMountsUnusedVolumes(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `
volumes:
- {name: tls, secret: {secretName: absent}}
- {name: socket, hostPath: {path: $DIR/absent, type: Socket}}
- {name: later, hostPath: {path: $DIR/later, type: DirectoryOrCreate}}
containers: [{`+restartable+`}]`)
		s.awaitReady("app")
		s.observe("unused", s.onNode("ls $DIR"))
		s.kubectl("patch", "pod", "app", "--subresource=ephemeralcontainers", "-p",
			s.expand(`spec: {ephemeralContainers: [{name: e, image: "$IMAGE", command: [sleep, "3600"], volumeMounts: [{name: later, mountPath: /later}]}]}`))
		s.awaitRunning("app", "e", 0)
		s.observe("used by an ephemeral container", s.onNode("ls $DIR"))
	})
}

// A volume that is already set up keeps its files, so the next container starts without the ConfigMap.
func TestMountsSourceDeletedDuringInit(t *testing.T) {
	compare(t, func(s *side) {
		s.kubectl("create", "configmap", "setup", "--from-literal=a=1")
		s.createPod("app", `
volumes: [{name: setup, configMap: {name: setup}}]
initContainers: [{`+restartable+`}]
containers: [{name: main, image: $IMAGE, command: [sleep, "3600"], volumeMounts: [{name: setup, mountPath: /a, subPath: a}]}]`)
		s.awaitRunning("app", "c", 0)
		s.kubectl("delete", "configmap", "setup")
		s.awaitFailedMount()
		s.requestExit()
		s.awaitReady("app")
		s.observe("file", s.exec("app", "main", "cat /a"))
	})
}

func TestMountsAfterAgentRestart(t *testing.T) {
	compareAlone(t, func(s *side) {
		s.onNode("echo 1 >$DIR/file")
		s.kubectl("create", "secret", "generic", "key", "--from-literal=a=1")
		s.createPod("app", `
volumes: [{name: d, hostPath: {path: $DIR}}, {name: key, secret: {secretName: key}}]
containers: [{`+restartable+`, volumeMounts: [{name: d, mountPath: /file, subPath: file}, {name: key, mountPath: /a, subPath: a}]}]`)
		s.awaitReady("app")
		if s.isTroupe() { // a restarted kubelet would wait for the Secret
			s.kubectl("delete", "secret", "key")
		}
		s.restartAgent(s)
		s.awaitReady("app")
		s.onNode("sed -i s/1/2/ $DIR/file")
		s.requestExit()
		s.awaitRunning("app", "c", 1)
		s.observe("files", s.exec("app", "c", "cat /file /a"))
	})
}

func TestMountsHostPathsAtEachStart(t *testing.T) {
	compare(t, func(s *side) {
		s.onNode("mkdir $DIR/typed")
		s.createPod("app", `
volumes:
- {name: all, hostPath: {path: $DIR}}
- {name: file, hostPath: {path: $DIR/file}}
- {name: dir, hostPath: {path: $DIR/dir}}
- {name: typed, hostPath: {path: $DIR/typed, type: Directory}}
initContainers: [{name: init, image: $IMAGE, command: [touch, /all/file], volumeMounts: [{name: all, mountPath: /all}]}]
containers: [{`+restartable+`, volumeMounts: [{name: file, mountPath: /file}, {name: dir, mountPath: /dir}, {name: typed, mountPath: /typed}]}]`)
		s.awaitReady("app")
		s.onNode("rmdir $DIR/dir")
		s.requestExit()
		s.awaitRunning("app", "c", 1)
		s.observe("types", s.exec("app", "c", "stat -c '%n %F %a' /file /dir"))

		s.onNode("rmdir $DIR/typed")
		s.requestExit()
		const rejected = "waiting(CreateContainerConfigError)"
		pod := s.awaitPod("app", "the next start", func(p *corev1.Pod) bool {
			c := containerStatus(p, "c")
			return c.RestartCount > 1 || summarizeState(c.State) == rejected
		})
		// This is an accepted difference: Troupe must reject the start, whatever Kubernetes does.
		s.observeListed("without the Directory", summarizeState(containerStatus(pod, "c").State), rejected, "no empty directory replaces missing data")
	})
}

func TestMountsBidirectionalSubPath(t *testing.T) {
	compare(t, func(s *side) {
		s.onNode("mount -t tmpfs tmpfs $DIR; mount --make-shared $DIR")
		defer s.onNode("umount -l $DIR")
		s.createPod("app", `
volumes: [{name: d, hostPath: {path: $DIR}}]
containers: [{`+restartable+`, securityContext: {privileged: true}, volumeMounts: [{name: d, mountPath: /d, subPath: sub, mountPropagation: Bidirectional}]}]`)
		s.awaitReady("app")
		s.exec("app", "c", "mkdir /d/inner && mount -t tmpfs tmpfs /d/inner && touch /d/inner/file")
		s.observe("on the node", s.onNode("ls $DIR/sub/inner"))
		s.exec("app", "c", "umount /d/inner")
	})
}

func TestMountsModesAndSizes(t *testing.T) {
	compare(t, func(s *side) {
		s.kubectl("create", "configmap", "files", "--from-literal=a=1")
		s.kubectl("create", "secret", "generic", "files", "--from-literal=a=1")
		for _, c := range []struct{ name, security string }{{"root", "{}"}, {"group", "{runAsUser: 7, fsGroup: 8}"}} {
			s.createPod(c.name, `
securityContext: `+c.security+`
volumes:
- {name: disk, emptyDir: {}}
- {name: memory, emptyDir: {medium: Memory}}
- {name: config, configMap: {name: files}}
- {name: secret, secret: {secretName: files, defaultMode: 0400}}
- {name: all, projected: {sources: [{serviceAccountToken: {path: token}}, {secret: {name: files, items: [{key: a, path: dir/a}]}}]}}
initContainers: [{name: init, image: $IMAGE, command: ["true"], resources: {limits: {memory: 96Mi}}}]
containers:
- {`+restartable+`, resources: {limits: {memory: 64Mi}}, volumeMounts: [{name: disk, mountPath: /m/disk}, {name: memory, mountPath: /m/memory},
    {name: config, mountPath: /m/config}, {name: secret, mountPath: /m/secret}, {name: all, mountPath: /m/all},
    {name: disk, mountPath: /m/config/nested, subPath: sub}]}`)
			s.awaitReady(c.name)
			s.observe(c.name+": modes", s.exec(c.name, "c", "stat -L -c '%n %a %u:%g' /m/* /m/*/*"))
			s.observe(c.name+": tmpfs blocks", s.exec(c.name, "c", "stat -f -c %b /m/memory"))
		}
	})
}

func TestMountsDownwardAPIFollowsResize(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `
volumes: [{name: d, downwardAPI: {items: [{path: memory, resourceFieldRef: {containerName: c, resource: limits.memory, divisor: 1Mi}}]}}]
containers: [{`+restartable+`, resources: {limits: {memory: 64Mi}}, volumeMounts: [{name: d, mountPath: /d}]}]`)
		s.awaitReady("app")
		s.kubectl("patch", "pod", "app", "--subresource=resize", "-p", "spec: {containers: [{name: c, resources: {limits: {memory: 96Mi}}}]}")
		s.observe("limit", s.exec("app", "c", "while grep -q 64 /d/memory; do sleep 1; done; cat /d/memory"))
	})
}

func TestMountsSubPathExprAtEachStart(t *testing.T) {
	compare(t, func(s *side) {
		s.onNode("cd $DIR; mkdir v v2; echo 1 >v/x; echo 2 >v2/x")
		s.kubectl("create", "configmap", "version", "--from-literal=dir=v")
		s.createPod("app", `
volumes: [{name: d, hostPath: {path: $DIR}}, {name: version, configMap: {name: version}}]
containers:
- {`+restartable+`, envFrom: [{configMapRef: {name: version}}],
    volumeMounts: [{name: d, mountPath: /d, subPathExpr: "$(dir)"}, {name: version, mountPath: /version}]}`)
		s.awaitReady("app")
		s.kubectl("patch", "configmap", "version", "-p", "data: {dir: v2}")
		s.observe("before the restart", s.exec("app", "c", "until grep -q v2 /version/dir; do sleep 1; done; cat /d/x"))
		s.requestExit()
		s.awaitRunning("app", "c", 1)
		s.observe("after the restart", s.exec("app", "c", "cat /d/x"))
	})
}

func TestMountsSubPathThroughALinkThatReturns(t *testing.T) {
	compare(t, func(s *side) {
		s.onNode("cd $DIR; mkdir -p app/1; echo 1 >app/1/x; ln -s ../app/1 app/current")
		s.createPod("app", `
volumes: [{name: d, hostPath: {path: $DIR/app}}]
containers: [{`+restartable+`, volumeMounts: [{name: d, mountPath: /app, subPath: current}]}]`)
		s.awaitReady("app")
		s.observe("file", s.exec("app", "c", "cat /app/x"))
	})
}

func TestMountsMemoryIsNotSwapped(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `
volumes: [{name: d, emptyDir: {medium: Memory}}]
containers: [{`+restartable+`, volumeMounts: [{name: d, mountPath: /d}]}]`)
		s.awaitReady("app")
		s.observe("noswap", s.exec("app", "c", "grep ' /d ' /proc/mounts | grep -o noswap || echo absent"))
	})
}
