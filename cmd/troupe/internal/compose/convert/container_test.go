package convert

import (
	"testing"
)

// These tables check how a service's keys become its container. harness_test.go explains their fields.

func TestProcessStartsAndStopsAsInDocker(t *testing.T) {
	examples{
		"defaults": {
			want: `pod: {enableServiceLinks: false, automountServiceAccountToken: false, terminationGracePeriodSeconds: 10},
				container: {imagePullPolicy: IfNotPresent, command: null, args: null}`,
		},
		"Kubernetes must not expand dollar signs": {
			web:  `entrypoint: sh -c, command: ["echo $$(date) $$$$"]`,
			want: `container: {command: [sh, -c], args: ["echo $$(date) $$$$"]}`,
		},
		"an empty entrypoint": {web: `entrypoint: "", command: serve`, want: `container: {command: [serve], args: null}`},
		"nothing to run":      {web: `entrypoint: []`, errors: []string{"entrypoint: is empty"}},
		"an empty command":    {web: `command: []`, warnings: []string{"command: is empty"}},
		"terminal and init": {
			web:  `init: true, tty: true, stdin_open: true, working_dir: /app`,
			want: `pod: {shareProcessNamespace: true}, container: {tty: true, stdin: true, workingDir: /app}`,
		},
		"signals and hooks": {
			web: `stop_signal: "3", stop_grace_period: 1500ms, post_start: [{command: warm}], pre_stop: [{command: flush}]`,
			want: `pod: {terminationGracePeriodSeconds: 2, os: {name: linux}},
				container: {lifecycle: {stopSignal: SIGQUIT, postStart: {exec: {command: [warm]}}, preStop: {exec: {command: [flush]}}}}`,
		},
		"variables are in Secrets": {
			web: `environment: [A=a, UNSET, "Log:Level=debug"]`,
			want: `Secret/web-env: {data: {A: YQ==, UNSET: null}},
				container: {envFrom: [{secretRef: {name: web-env}}], env: [{name: "Log:Level", valueFrom: {secretKeyRef: {name: web-files}}}]}`,
		},
		"an unset variable": {web: `environment: [A=$UNSET]`, warnings: []string{`The "UNSET" variable is not set`}},
		"images": {
			web:      `pull_policy: always, platform: linux/x86_64`,
			services: `api: {build: ./api, pull_policy: build}`,
			want: `container: {imagePullPolicy: Always}, pod: {nodeSelector: {kubernetes.io/arch: amd64}},
				plan: {Builds: [{Image: "compose.invalid/shop/api:latest", Always: true, Config: {context: /srv/shop/api}}]}`,
		},
	}.run(t)
}

func TestHealthcheckIsOnlyAReadinessProbe(t *testing.T) {
	examples{
		"the image's": {want: `annotations: {troupe.sh/image-healthcheck: web}`},
		"disabled":    {web: `healthcheck: {disable: true}`, want: `annotations: null, container: {readinessProbe: null}`},
		"Docker's default timings": {
			web: `healthcheck: {test: ping}`,
			want: `container: {livenessProbe: null, startupProbe: null,
				readinessProbe: {exec: {command: [/bin/sh, -c, ping]}, periodSeconds: 30, timeoutSeconds: 30, failureThreshold: 3}}`,
		},
		"a start period shortens the interval": {
			web:  `healthcheck: {test: [CMD, ping], interval: 1m, retries: 2, timeout: 500ms, start_period: 1m, start_interval: 5s}`,
			want: `container: {readinessProbe: {exec: {command: [ping]}, periodSeconds: 5, timeoutSeconds: 1, failureThreshold: 24}}`,
		},
		"timings without a test": {web: `healthcheck: {interval: 1s}`, warnings: []string{"healthcheck: the image's check"}},
	}.run(t)
}

func TestUsersAndPrivileges(t *testing.T) {
	examples{
		"numeric IDs": {
			web:  `user: "7:8", group_add: [44]`,
			want: `container: {securityContext: {runAsUser: 7, runAsGroup: 8}}, pod: {securityContext: {supplementalGroups: [44]}}`,
		},
		"a user's name":  {web: `user: "www-data:8"`, want: `annotations: {troupe.sh/run-as: "web=www-data:8"}`},
		"a group's name": {web: `group_add: [video]`, errors: []string{"group_add: a pod's additional groups are numbers"}},
		"hardened": {
			web: `cap_drop: [ALL, CHOWN], cap_add: [cap_chown], read_only: true, security_opt: [no-new-privileges]`,
			want: `pod: {securityContext: {seccompProfile: {type: RuntimeDefault}}},
				container: {securityContext: {capabilities: {add: [CHOWN], drop: [ALL]}, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false}}`,
		},
		"unconfined": {
			web: `pid: host, ipc: host, security_opt: [seccomp=unconfined, "apparmor:unconfined"], sysctls: {net.core.somaxconn: 9}`,
			want: `container: {securityContext: {appArmorProfile: {type: Unconfined}}},
				pod: {hostPID: true, hostIPC: true, securityContext: {seccompProfile: {type: Unconfined}, sysctls: [{name: net.core.somaxconn, value: "9"}]}}`,
		},
		"a device":                    {web: `devices: [/dev/dri], privileged: true`, node: "n1", want: `pod: {volumes: [{hostPath: {path: /dev/dri}}]}`},
		"a device without privileges": {web: `devices: [/dev/dri]`, errors: []string{"devices: only a privileged container"}},
	}.run(t)
}

func TestOnlyReservationsBecomeRequests(t *testing.T) {
	examples{
		"limits": {
			web:  `cpus: 0.3, mem_limit: 4g`,
			want: `container: {resources: {limits: {cpu: 300m, memory: 4Gi}, requests: {cpu: "0", memory: "0"}}}`,
		},
		"a quota": {
			web:  `cpu_quota: 25000, cpu_period: 50000, mem_reservation: 64m`,
			want: `container: {resources: {limits: {cpu: 500m}, requests: {memory: 64Mi}}}`,
		},
		"deploy": {
			web:  `deploy: {resources: {limits: {cpus: "2", memory: 1g}, reservations: {cpus: "1", memory: 64m}}}`,
			want: `container: {resources: {limits: {cpu: "2", memory: 1Gi}, requests: {cpu: "1", memory: 64Mi}}}`,
		},
		"a GPU": {
			web:      `gpus: all, runtime: nvidia`,
			want:     `container: {resources: {limits: {nvidia.com/gpu: "1"}}}, pod: {runtimeClassName: nvidia}`,
			warnings: []string{"runtime: the cluster needs", "gpus: requests 1"},
		},
	}.run(t)
}
