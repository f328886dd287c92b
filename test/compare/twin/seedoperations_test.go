//go:build integration && long

package twin

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
)

// These are the random operations of TestSeeds. Each acts on both the Troupe and the Kubernetes node (sc.step), updates
// the model of the containers, and waits until the nodes agree (sc.settle). A snapshot argument has patterns that show
// the step's effect, such as the content for "CONTAINER PATH". Containers mount each volume at /v/NAME, and subPaths of
// the volume "data" at /v/sub-* (seedpod_test.go).

// seedOperations apply to a pod with a running container. Each returns false if it does not apply to the pod's
// state. A repeated entry is chosen more often.
var seedOperations = []func(*scenario) bool{
	(*scenario).finishInit, (*scenario).finishInit, (*scenario).finishInit, (*scenario).finishInit, (*scenario).finishInit,
	(*scenario).endContainer, (*scenario).endContainer, (*scenario).endContainer, (*scenario).endContainer,
	(*scenario).changeFiles, (*scenario).changeFiles, (*scenario).changeFiles,
	(*scenario).changeSource, (*scenario).changeSource, (*scenario).deleteConfigMap,
	(*scenario).resize, (*scenario).resize,
	(*scenario).changeImage, (*scenario).changeImage,
	(*scenario).changeProbeResult, (*scenario).changeProbeResult,
	(*scenario).addEphemeralContainer,
	(*scenario).restartAgents,
}

// runIn runs a script in a container. It may fail, for example on a file that an earlier step removed, but only in the
// same way on both nodes.
func (sc *scenario) runIn(c *containerModel, script string) {
	failures := map[*side]string{}
	sc.step("in "+c.name+": "+script, func(s *side) { _, failures[s] = s.runInMainProcess(c.name, script) })
	if ours, theirs := failures[sc.ours], failures[sc.theirs]; ours != theirs {
		sc.t.Fatalf("DIFFERENT errors of the trace's last script: Troupe %q, Kubernetes %q", ours, theirs)
	}
}

// exit sets the variable "code" in the container's script, which then exits with that value.
func (sc *scenario) exit(c *containerModel, code int) {
	sc.step(fmt.Sprintf("%s exits with %d", c.name, code), func(s *side) { s.runInMainProcess(c.name, fmt.Sprint("code=", code)) })
	sc.exited(c, code)
}

func (sc *scenario) finishInit() bool {
	c := sc.pickRunning(roleInit)
	if c != nil {
		sc.exit(c, 0)
	}
	return c != nil
}

func (sc *scenario) endContainer() bool {
	if c := sc.pickRunning(); sc.oneIn(3) {
		sc.step("kill "+c.name, func(s *side) { s.killContainer(c.name) })
		sc.exited(c, 137)
	} else {
		sc.exit(c, pickOne(sc, 0, 1, 42))
	}
	return true
}

// changeFiles changes what the subPath mounts refer to. A file never becomes a directory, because kubelet cannot
// mount that again. "@" stands for a new number.
func (sc *scenario) changeFiles() bool {
	script := pickOne(sc,
		"echo @ >file",
		"echo @ >new; mv new file",
		"mv file file-@; echo @ >file",
		"rm file; echo @ >target-@; ln -s target-@ file",
		"echo @ >/v/sub-dir/@; echo @ >/v/sub-label/@",
		"echo @ >dir/@; mv dir dir-@",
		"mv dir dir-@; mkdir -m 700 dir; echo @ >dir/@",
		"rm -r dir",
		"rm -r dir; mkdir target-@; echo @ >target-@/@; ln -s target-@ dir",
	)
	sc.runIn(sc.pickRunning(), "cd /v/data; "+strings.ReplaceAll(script, "@", sc.nextVersion()))
	sc.settle(nil)
	return true
}

func (sc *scenario) changeSource() bool {
	volumes, version := sc.pickRunning().name+" /v/", sc.nextVersion()
	switch sc.random.IntN(4) {
	case 0:
		sc.writeConfigMap()
	case 1:
		sc.step("set the pod's label to "+version, func(s *side) { s.patchSeedPod(fmt.Sprintf(`{metadata: {labels: {version: %q}}}`, version)) })
		sc.settle(snapshot{volumes + "projected/label": version})
	case 2:
		sc.step("write "+version+" to the Secret", func(s *side) { s.writeSource("secret", version) })
		sc.settle(snapshot{volumes + "secret/key": version, volumes + "projected/key": version})
	case 3:
		sc.step("delete the optional Secret", func(s *side) {
			must.Succeed(s, s.client.CoreV1().Secrets(s.namespace).DeleteCollection(s.ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
		})
		sc.settle(snapshot{volumes + "secret/key": "", volumes + "projected/key": ""})
	}
	return true
}

func (sc *scenario) writeConfigMap() {
	version := sc.nextVersion()
	sc.step("write "+version+" to the ConfigMap", func(s *side) { s.writeSource("config", version) })
	sc.settle(snapshot{sc.pickRunning().name + " /v/config/key": version})
}

// deleteConfigMap ends a container while the source of a mounted volume is missing.
func (sc *scenario) deleteConfigMap() bool {
	sc.needsSameKubelet = true
	sc.writeConfigMap() // shows that kubelet has mounted the volume since its last restart
	sc.step("delete the ConfigMap", func(s *side) {
		must.Succeed(s, s.client.CoreV1().ConfigMaps(s.namespace).Delete(s.ctx, "config", metav1.DeleteOptions{}))
	})
	sc.settle(nil)
	if !sc.finishInit() {
		sc.endContainer()
	}
	sc.needsSameKubelet = false
	if !sc.finished && !sc.deleted {
		sc.writeConfigMap()
	}
	return true
}

func (sc *scenario) patchContainer(c *containerModel, fields string, subresource ...string) {
	sc.step("change "+c.name+" to "+fields, func(s *side) {
		s.patchSeedPod(fmt.Sprintf(`{spec: {%s: [{name: %s, %s}]}}`, c.list(), c.name, fields), subresource...)
	})
}

func (sc *scenario) resize() bool {
	c := sc.pickRunning(roleApp, roleSidecar)
	if c == nil || len(sc.running(roleInit)) > 0 { // kubelet defers a resize until the pod is initialized
		return false
	}
	sc.version++ // makes the limit differ from all earlier ones
	resource, request, limit := "cpu", pickOne(sc, "4m", "8m"), fmt.Sprint(pickOne(sc, 300, 700)+10*sc.version, "m")
	if sc.oneIn(2) {
		// The limit only rises. kubelet lowers none without the container's usage, which it can lose in a restart.
		resource, request, limit = "memory", pickOne(sc, "4Mi", "12Mi"), fmt.Sprint(192+sc.version, "Mi")
		if c.restartsOnResize {
			c.start()
		}
	}
	sc.patchContainer(c, fmt.Sprintf("resources: {requests: {%s: %s}, limits: {%[1]s: %[3]s}}", resource, request, limit), "resize")
	sc.settle(snapshot{c.name + " " + resource: fmt.Sprintf("allocated %s, request %[1]s, limit %s", request, limit)})
	return true
}

// changeImage switches between the two test images, sometimes by way of one that does not exist.
func (sc *scenario) changeImage() bool {
	c := sc.pickRunning(roleApp, roleSidecar)
	if c == nil {
		return false
	}
	if sc.policy == corev1.RestartPolicyAlways && sc.oneIn(3) {
		sc.patchContainer(c, "image: registry.invalid/absent")
		c.stop(c.stopCode)
		c.imageMissing = true
		state := `waiting\(ErrImageNeverPull\)`
		if c.role == roleSidecar && c.stopCode == 0 {
			state = "terminated.*" // see listedDifferences
		}
		sc.settle(snapshot{c.name + " state": state})
		if sc.oneIn(3) {
			sc.deletePod()
			return true
		}
	}
	c.image, c.imageMissing = 1-c.image, false
	sc.patchContainer(c, fmt.Sprintf("image: %q", sc.images[c.image]))
	c.start()
	sc.settle(nil)
	return true
}

// changeProbeResult removes or restores the files that the liveness and readiness probes fetch over HTTP.
func (sc *scenario) changeProbeResult() bool {
	c := sc.pickRunning()
	switch {
	case !c.probes:
		return false
	case sc.policy == corev1.RestartPolicyAlways && sc.oneIn(2):
		sc.runIn(c, "rm /tmp/alive")
		c.start()
	case c.unready:
		sc.runIn(c, "touch /tmp/ready")
		c.unready = false
	default:
		sc.runIn(c, "rm /tmp/ready")
		c.unready = true
	}
	sc.settle(nil)
	return true
}

func (sc *scenario) addEphemeralContainer() bool {
	c := &containerModel{name: "debug-" + sc.nextVersion(), role: roleEphemeral}
	patch := "{spec: {ephemeralContainers: [" + sc.addContainer(c, false) + "]}}"
	sc.step("add the ephemeral container "+c.name, func(s *side) { s.patchSeedPod(patch, "ephemeralcontainers") })
	c.start()
	sc.settle(nil)
	return true
}
