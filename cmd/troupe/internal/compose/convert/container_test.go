package convert

import (
	"testing"
)

// These tests check how a Compose service's keys become its container.
//
// Each row converts the project "shop", whose service "web" has an image and the row's webKeys. Strings are YAML
// without the outer braces. want is a subset of the result: objects by KIND/NAME, web's pod and container, or the
// whole plan. In it, {} matches any mapping. wantWarnings and wantErrors are the beginnings of all messages.
// With cliOnNode, the CLI runs on that node, and bind mounts are host paths. Without it, they are copied.

func TestProcessStartsAndStopsAsInDocker(t *testing.T) {
	examples{
		// Docker adds no variables or token, waits 10 seconds for a stop, and pulls only a missing image.
		"defaults": {
			want: `pod: {enableServiceLinks: false, automountServiceAccountToken: false, terminationGracePeriodSeconds: 10},
				container: {imagePullPolicy: IfNotPresent, command: absent, args: absent}`,
		},
		// Compose reduces $$ to $. Kubernetes does too, so the translation doubles each one again.
		"Kubernetes must not expand dollar signs": {
			webKeys: `entrypoint: sh -c, command: ["echo $$(date) $$$$"]`,
			want:    `container: {command: [sh, -c], args: ["echo $$(date) $$$$"]}`,
		},
		"an empty entrypoint": {webKeys: `entrypoint: "", command: serve`, want: `container: {command: [serve], args: absent}`},
		"nothing to run":      {webKeys: `entrypoint: []`, wantErrors: []string{"entrypoint: is empty"}},
		"an empty command":    {webKeys: `command: []`, wantWarnings: []string{"command: is empty"}},
		// In a shared process namespace, the pod's PID 1 reaps zombies as Docker's init does.
		"terminal and init": {
			webKeys: `init: true, tty: true, stdin_open: true, working_dir: /app`,
			want:    `pod: {shareProcessNamespace: true}, container: {tty: true, stdin: true, workingDir: /app}`,
		},
		// Seconds are rounded up. The API accepts a stop signal only if the pod names its OS.
		"signals and hooks": {
			webKeys: `stop_signal: "3", stop_grace_period: 1500ms, post_start: [{command: warm}], pre_stop: [{command: flush}]`,
			want: `pod: {terminationGracePeriodSeconds: 2, os: {name: linux}},
				container: {lifecycle: {stopSignal: SIGQUIT, postStart: {exec: {command: [warm]}}, preStop: {exec: {command: [flush]}}}}`,
		},
		// YQ== is "a" in base64. A Secret's key cannot contain ":", so that variable is mapped from a second Secret.
		"variables are in Secrets": {
			webKeys: `environment: [A=a, UNSET, "Log:Level=debug"]`,
			want: `Secret/web-env: {data: {A: YQ==, UNSET: absent}},
				container: {envFrom: [{secretRef: {name: web-env}}], env: [{name: "Log:Level", valueFrom: {secretKeyRef: {name: web-files}}}]}`,
		},
		"an unset variable": {webKeys: `environment: [A=$UNSET]`, wantWarnings: []string{`The "UNSET" variable is not set`}},
		// A built image without a name gets one in a domain that no registry can have.
		"images": {
			webKeys:       `pull_policy: always, platform: linux/x86_64`,
			otherServices: `api: {build: ./api, pull_policy: build}`,
			want: `container: {imagePullPolicy: Always}, pod: {nodeSelector: {kubernetes.io/arch: amd64}},
				plan: {Builds: [{Image: "compose.invalid/shop/api:latest", Always: true, Config: {context: /srv/shop/api}}]}`,
		},
	}.run(t)
}

func TestHealthcheckIsOnlyAReadinessProbe(t *testing.T) {
	examples{
		// The annotation makes the node use the HEALTHCHECK of that container's image.
		"the image's": {want: `podAnnotations: {troupe.sh/image-healthcheck: web}`},
		"disabled":    {webKeys: `healthcheck: {disable: true}`, want: `podAnnotations: {troupe.sh/image-healthcheck: absent}, container: {readinessProbe: absent}`},
		"Docker's default timings": {
			webKeys: `healthcheck: {test: ping}`,
			want: `container: {livenessProbe: absent, startupProbe: absent,
				readinessProbe: {exec: {command: [/bin/sh, -c, ping]}, periodSeconds: 30, timeoutSeconds: 30, failureThreshold: 3}}`,
		},
		// A probe has only one period. 24 failures of 5 seconds last as long as 2 retries of a minute.
		"a start period shortens the interval": {
			webKeys:      `healthcheck: {test: [CMD, ping], interval: 1m, retries: 2, timeout: 500ms, start_period: 1m, start_interval: 5s}`,
			want:         `container: {readinessProbe: {exec: {command: [ping]}, periodSeconds: 5, timeoutSeconds: 1, failureThreshold: 24}}`,
			wantWarnings: []string{"healthcheck: keeps running every 5s"},
		},
		"timings without a test": {webKeys: `healthcheck: {interval: 1s}`, wantWarnings: []string{"healthcheck: the image's check"}},
	}.run(t)
}

func TestUsersAndPrivileges(t *testing.T) {
	examples{
		"numeric IDs": {
			webKeys: `user: "7:8", group_add: [44]`,
			want:    `container: {securityContext: {runAsUser: 7, runAsGroup: 8}}, pod: {securityContext: {supplementalGroups: [44]}}`,
		},
		// Only the node can look up a name in the image. The annotation is CONTAINER=USER:GROUP.
		"a user's name":  {webKeys: `user: "www-data:8"`, want: `podAnnotations: {troupe.sh/run-as: "web=www-data:8"}`},
		"a group's name": {webKeys: `group_add: [video]`, wantErrors: []string{"group_add: a pod's additional groups are numbers"}},
		// Docker grants a capability that is both added and dropped.
		"hardened": {
			webKeys: `cap_drop: [ALL, CHOWN], cap_add: [cap_chown], read_only: true, security_opt: [no-new-privileges]`,
			want: `pod: {securityContext: {seccompProfile: {type: RuntimeDefault}}},
				container: {securityContext: {capabilities: {add: [CHOWN], drop: [ALL]}, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false}}`,
		},
		"unconfined": {
			webKeys: `pid: host, ipc: host, security_opt: [seccomp=unconfined, "apparmor:unconfined"], sysctls: {net.core.somaxconn: 9}`,
			want: `container: {securityContext: {appArmorProfile: {type: Unconfined}}},
				pod: {hostPID: true, hostIPC: true, securityContext: {seccompProfile: {type: Unconfined}, sysctls: [{name: net.core.somaxconn, value: "9"}]}}`,
		},
		"a device":                    {webKeys: `devices: [/dev/dri], privileged: true`, cliOnNode: "n1", want: `pod: {volumes: [{hostPath: {path: /dev/dri}}]}`},
		"a device without privileges": {webKeys: `devices: [/dev/dri]`, wantErrors: []string{"devices: only a privileged container"}},
	}.run(t)
}

func TestOnlyReservationsBecomeRequests(t *testing.T) {
	examples{
		// Without a request of zero, Kubernetes would reserve the whole limit.
		"limits": {
			webKeys: `cpus: 0.3, mem_limit: 4g`,
			want:    `container: {resources: {limits: {cpu: 300m, memory: 4Gi}, requests: {cpu: "0", memory: "0"}}}`,
		},
		"a quota": {
			webKeys: `cpu_quota: 25000, cpu_period: 50000, mem_reservation: 64m`,
			want:    `container: {resources: {limits: {cpu: 500m}, requests: {memory: 64Mi}}}`,
		},
		"deploy": {
			webKeys: `deploy: {resources: {limits: {cpus: "2", memory: 1g}, reservations: {cpus: "1", memory: 64m}}}`,
			want:    `container: {resources: {limits: {cpu: "2", memory: 1Gi}, requests: {cpu: "1", memory: 64Mi}}}`,
		},
		// Kubernetes cannot request "all" devices, so that means one.
		"a GPU": {
			webKeys:      `gpus: all, runtime: nvidia`,
			want:         `container: {resources: {limits: {nvidia.com/gpu: "1"}}}, pod: {runtimeClassName: nvidia}`,
			wantWarnings: []string{"runtime: the cluster needs", "gpus: requests 1"},
		},
	}.run(t)
}
