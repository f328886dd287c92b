//go:build integration && long

package twin

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// This file generates the random pod that TestSeeds runs on both Troupe and Kubernetes. Every container runs
// testdata/container.sh, which the test controls through files in $DIR on the node. It serves the probes' paths, and
// writes the termination message "exit CODE of run N" unless it is killed (137). sc.oneIn(n) is true with the
// probability 1/n, and repeating an argument of pickOne makes it likelier.

const seedPod = "app"

type containerRole int

const (
	roleInit containerRole = iota
	roleSidecar
	roleApp
	roleEphemeral
)

// containerModel is a generated container, and its expected state on Kubernetes.
type containerModel struct {
	name                       string
	role                       containerRole
	postStart, preStop, probes bool
	restartsOnResize           bool // of its memory
	stopCode                   int  // its exit code after SIGTERM
	image                      int  // an index of scenario.images

	starts           int
	exitCodes        []int // of the runs that have ended
	running, unready bool
	imageMissing     bool
}

// start begins the next run, after stopping the current one with SIGTERM.
func (c *containerModel) start() {
	if c.running {
		c.stop(c.stopCode)
	}
	c.starts, c.running, c.unready = c.starts+1, true, false
}

func (c *containerModel) stop(code int) { c.running, c.exitCodes = false, append(c.exitCodes, code) }

// stateAfter returns a pattern for the state in which a run has ended. The first run is 1.
func (c *containerModel) stateAfter(run int) string {
	if run < 1 {
		return "none"
	}
	switch code := c.exitCodes[run-1]; code {
	case 0:
		return fmt.Sprintf(`terminated\(Completed 0\) exit 0 of run %d`, run)
	case 137:
		return `terminated\(Error 137\) `
	default:
		return fmt.Sprintf(`terminated\(Error %d\) exit %[1]d of run %d`, code, run)
	}
}

// list returns the field of the pod's spec that has the container.
func (c *containerModel) list() string {
	return [...]string{"initContainers", "initContainers", "containers", "ephemeralContainers"}[c.role]
}

// running returns the running containers, optionally only those with some roles.
func (sc *scenario) running(roles ...containerRole) []*containerModel {
	return slices.DeleteFunc(slices.Clone(sc.containers), func(c *containerModel) bool {
		return !c.running || len(roles) > 0 && !slices.Contains(roles, c.role)
	})
}

// pickRunning returns one of sc.running, or nil.
func (sc *scenario) pickRunning(roles ...containerRole) *containerModel {
	if all := sc.running(roles...); len(all) > 0 {
		return pickOne(sc, all...)
	}
	return nil
}

// generatePod chooses the containers, and returns the pod's spec as YAML and its description.
func (sc *scenario) generatePod() (spec, description string) {
	sc.policy = pickOne(sc, corev1.RestartPolicyAlways, corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever)
	data := pickOne(sc, "emptyDir: {}", "emptyDir: {medium: Memory}", "hostPath: {path: $DIR/data}")
	security := pickOne(sc, "{}", "{}", "{fsGroup: 2000}")
	unused := pickOne(sc, "config", "config", "config", "absent")
	description = fmt.Sprintf("restartPolicy %s, data in %s, securityContext %s, an unused volume of ConfigMap %s", sc.policy, data, security, unused)

	lists := map[string]string{}
	fileExists := strings.HasPrefix(data, "hostPath")
	for _, candidate := range []struct {
		name  string
		role  containerRole
		oneIn int
	}{{"proxy", roleSidecar, 4}, {"init", roleInit, 2}, {"logger", roleSidecar, 4}, {"a", roleApp, 1}, {"b", roleApp, 2}} {
		if !sc.oneIn(candidate.oneIn) {
			continue
		}
		c := &containerModel{name: candidate.name, role: candidate.role, stopCode: pickOne(sc, 0, 143)}
		if c.role != roleInit {
			c.postStart, c.preStop, c.probes = sc.oneIn(3), sc.oneIn(3), sc.oneIn(3)
			c.restartsOnResize = sc.policy != corev1.RestartPolicyNever && sc.oneIn(3)
		}
		lists[c.list()] += sc.addContainer(c, fileExists) + ","
		fileExists = fileExists || c.role == roleInit
		description += fmt.Sprintf("\n         %s: postStart=%t preStop=%t probes=%t restartsOnResize=%t", c.name, c.postStart, c.preStop, c.probes, c.restartsOnResize)
	}
	return fmt.Sprintf(`{restartPolicy: %s, terminationGracePeriodSeconds: 3600, securityContext: %s, automountServiceAccountToken: false,
		schedulingGates: [{name: example.com/hold}], initContainers: [%s], containers: [%s], volumes: [
		{name: control, hostPath: {path: $DIR}}, {name: data, %s}, {name: unused, configMap: {name: %s}},
		{name: config, configMap: {name: config}}, {name: secret, secret: {secretName: secret, optional: true}},
		{name: projected, projected: {sources: [{secret: {name: secret, optional: true}},
			{downwardAPI: {items: [{path: label, fieldRef: {fieldPath: "metadata.labels['version']"}}]}}]}}]}`,
		sc.policy, security, lists["initContainers"], lists["containers"], data, unused), description
}

// addContainer adds c to the model and returns its YAML. fileExists tells whether the data volume has its file by the
// time that c starts.
func (sc *scenario) addContainer(c *containerModel, fileExists bool) string {
	sc.containers = append(sc.containers, c)
	env := fmt.Sprintf(`{name: NAME, value: %s}, {name: STOP_CODE, value: "%d"},
		{name: SECRET, valueFrom: {secretKeyRef: {name: secret, key: key, optional: true}}},
		{name: LABEL, valueFrom: {fieldRef: {fieldPath: "metadata.labels['version']"}}},`, c.name, c.stopCode)
	mounts := "{name: control, mountPath: /control},"
	for _, volume := range []string{"data", "config", "secret", "projected"} {
		mounts += fmt.Sprintf("{name: %s, mountPath: /v/%[1]s},", volume)
	}
	var fields, hooks string
	if c.role != roleEphemeral {
		env += "{name: MEMORY, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}},"
		mounts += `{name: data, subPath: dir, mountPath: /v/sub-dir}, {name: config, subPath: key, mountPath: /v/sub-key},
			{name: data, subPathExpr: label-$(LABEL), mountPath: /v/sub-label},`
		fields += "resources: {requests: {cpu: 5m, memory: 8Mi}, limits: {cpu: 500m, memory: 128Mi}},"
	}
	if fileExists {
		mounts += "{name: data, subPath: file, mountPath: /v/sub-file},"
	}
	if c.role == roleSidecar {
		fields += "restartPolicy: Always,"
	}
	if c.restartsOnResize {
		fields += "resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}],"
	}
	if c.postStart {
		hooks += "postStart: {exec: {command: [sh, /control/container.sh, postStart]}},"
	}
	if c.preStop {
		hooks += "preStop: {exec: {command: [sh, /control/container.sh, preStop]}},"
	}
	if hooks != "" {
		fields += "lifecycle: {" + hooks + "},"
	}
	if c.probes {
		port := 8000 + len(sc.containers)
		env += fmt.Sprintf(`{name: PORT, value: "%d"},`, port)
		const probe = "%sProbe: {httpGet: {path: /%s, port: %d}, periodSeconds: 2, timeoutSeconds: 300, failureThreshold: %d},"
		fields += fmt.Sprintf(probe, "startup", "start", port, 1000) + fmt.Sprintf(probe, "readiness", "ready", port, 1)
		if sc.policy == corev1.RestartPolicyAlways { // otherwise, a probe just after an exit could decide on the restart
			fields += fmt.Sprintf(probe, "liveness", "alive", port, 3)
		}
	}
	// The last argument identifies the process for killContainer.
	return fmt.Sprintf(`{name: %s, image: %q, imagePullPolicy: Never, command: [sh, /control/container.sh, main, $DIR/%[1]s],
		%[3]s env: [%s], volumeMounts: [%s]}`, c.name, sc.images[c.image], fields, env, mounts)
}
