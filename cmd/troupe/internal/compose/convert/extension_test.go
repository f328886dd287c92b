package convert

import (
	"testing"
)

// These tests check the x-troupe keys, which add HTTPS, sleep, backups and failover to a Compose file.
//
// Each row converts the project "shop", whose service "web" has an image and the row's webKeys. Strings are YAML
// without the outer braces. want is a subset of the result: objects by KIND/NAME, web's pod and container, or the
// whole plan. In it, {} matches any mapping. wantWarnings and wantErrors are the beginnings of all messages.
// With cliOnNode, the CLI runs on that node, and bind mounts are host paths. Without it, they are copied.

func TestExtensionWorksFromAnOverrideFile(t *testing.T) {
	examples{
		// The Service "web" provides the DNS name and includes unready pods. The Ingress must get only ready ones,
		// so it has its own Service, "web-http".
		"a host uses the only port": {
			webKeys:      `ports: ["8080:80"]`,
			overrideFile: `services: {web: {x-troupe: {host: shop.example.org}}}`,
			want:         `Ingress/web: {spec: {tls: [{hosts: [shop.example.org]}]}}, Service/web-http: {spec: {ports: [{port: 80}], publishNotReadyAddresses: absent}}`,
		},
		// Other services have "clusterIP: None". Only a cluster IP can hold a connection while the pod starts.
		"a sleeping service has a cluster IP": {
			overrideFile: `services: {web: {x-troupe: {sleep: 5m, port: 80}}}`,
			want:         `Deployment/web: {metadata: {annotations: {troupe.sh/scale-to-zero-after: 5m}}}, Service/web: {spec: {clusterIP: absent, ports: [{port: 80}]}}`,
		},
		"a volume without a standby copy is exempt from the project's failover": {
			webKeys:      `volumes: ["cache:/a"]`,
			topLevelKeys: `volumes: {cache: {}}`,
			overrideFile: `x-troupe: {standby: "@hourly", failover: 5m}, volumes: {cache: {x-troupe: {standby: never}}}`,
			want:         `PersistentVolumeClaim/cache: {metadata: {annotations: {troupe.sh/failover-after: absent}}}`,
		},
		"a size is reserved, unless the volume is thin": {
			webKeys:      `volumes: ["db:/db", "media:/media"]`,
			topLevelKeys: `x-troupe: {size: 1Gi}, volumes: {db: {}, media: {x-troupe: {thin: true}}}`,
			want: `PersistentVolumeClaim/db: {metadata: {annotations: absent}},
				PersistentVolumeClaim/media: {metadata: {annotations: {troupe.sh/thin: "true", compose.troupe.sh/thin: "true"}}}`,
		},
		// "bind-data" is the copy of ./data. Automatic failover makes the pod at-most-once, so that the old pod
		// has stopped writing before a new one uses the standby copy.
		"a volume overrides its service, and a service the project": {
			webKeys:      `volumes: ["one:/a", "./data:/data"]`,
			topLevelKeys: `volumes: {one: null}`, // "one:" without a value, as most files declare a volume
			overrideFile: `x-troupe: {size: 1Gi, backup: "@daily"}, volumes: {one: {x-troupe: {size: 3Gi}}},
				services: {web: {x-troupe: {size: 2Gi, standby: "@hourly", failover: 5m}}}`,
			want: `podAnnotations: {troupe.sh/at-most-once: "true"}, PersistentVolumeClaim/bind-data: {spec: {resources: {requests: {storage: 2Gi}}}},
				PersistentVolumeClaim/one: {spec: {resources: {requests: {storage: 3Gi}}},
				metadata: {annotations: {troupe.sh/backup-schedule: "@daily", troupe.sh/copy-schedule: "@hourly", troupe.sh/failover-after: 5m}}}`,
		},
	}.run(t)
}

func TestExtensionThatCannotWorkIsReported(t *testing.T) {
	examples{
		// The schedule lacks "@", the host has a scheme, 500m is half a byte, and the duration lacks a unit.
		"invalid values": {
			webKeys:    `x-troupe: {backup: daily, host: "https://shop", hosts: a, port: 0, size: 500m, sleep: 5, thin: maybe}`,
			wantErrors: []string{"x-troupe.backup", "x-troupe.host", "x-troupe.hosts: unknown", "x-troupe.port", "x-troupe.size", "x-troupe.sleep", "x-troupe.thin"},
		},
		"not indented":            {webKeys: `x-troupe: null`, wantErrors: []string{"x-troupe: must be a mapping"}},
		"misspelled":              {webKeys: `x-troup: {host: a}`, wantErrors: []string{"x-troup: unknown key"}},
		"misplaced":               {webKeys: `deploy: {x-troupe: {sleep: 1m}}`, wantErrors: []string{"deploy.x-troupe: has no effect here"}},
		"on an unused volume":     {topLevelKeys: `volumes: {dta: {x-troupe: {size: 1Gi}}}`, wantErrors: []string{`volume "dta": x-troupe: no service`}},
		"an ambiguous port":       {webKeys: `expose: [80-81], x-troupe: {host: a}`, wantErrors: []string{"x-troupe.host: the service declares 2"}},
		"the ingress's port":      {webKeys: `ports: ["80:80"], x-troupe: {host: a}`, wantErrors: []string{"ports: x-troupe.host needs port 80"}},
		"sleep without a port":    {webKeys: `x-troupe: {sleep: 1m}`, wantErrors: []string{"x-troupe.sleep: only a connection"}},
		"a backup without a PVC":  {webKeys: `x-troupe: {backup: "@daily"}`, wantErrors: []string{"x-troupe.backup: the service has no PVC"}},
		"failover without a copy": {webKeys: `volumes: [/a], x-troupe: {failover: 1m}`, wantErrors: []string{"x-troupe.failover: needs a standby"}},
		"a backup that misses a host path": {
			webKeys:      `volumes: ["./data:/a", "/mnt/media:/b"]`,
			topLevelKeys: `x-troupe: {backup: "@daily"}`,
			cliOnNode:    "n1",
			wantWarnings: []string{"volumes: /mnt/media is outside the project's directory"},
		},
		"on a mount of a volume": {webKeys: `volumes: [{type: volume, target: /a, x-troupe: {backup: never}}]`, wantErrors: []string{"volumes.x-troupe: has no effect"}},
		"an invalid schedule of a mount": {
			webKeys: `volumes: [{type: bind, source: ./data, target: /a, x-troupe: {backup: daily}}]`, cliOnNode: "n1", wantErrors: []string{"x-troupe.backup"},
		},
		"a backup that misses external and NFS volumes": {
			webKeys:      `volumes: ["old:/a", "nas:/b"]`,
			topLevelKeys: `x-troupe: {backup: "@daily"}, volumes: {old: {external: true}, nas: {driver_opts: {type: nfs, device: "nas:/media"}}}`,
			wantWarnings: []string{`volume "old": external: gets no backup`, `volume "nas": driver_opts: gets no backup`},
		},
		// The host path ./data keeps the pod on n1, so it could never use a copy of /a on another node.
		"a standby copy for a pinned pod": {
			webKeys:    `volumes: [/a, "./data:/b"], x-troupe: {standby: "@hourly"}`,
			cliOnNode:  "n1",
			wantErrors: []string{"x-troupe.standby: cannot fail over"},
		},
		// The pod needs both volumes on its new node.
		"a standby copy of only one volume": {
			webKeys:      `volumes: ["one:/a", "two:/b"]`,
			topLevelKeys: `volumes: {one: {x-troupe: {standby: "@hourly"}}, two: {}}`,
			wantErrors:   []string{`x-troupe.standby: is missing for the PVC "two"`},
		},
	}.run(t)
}

func TestBindMountsHaveBackupSchedules(t *testing.T) {
	const mounts = `volumes: [{type: bind, source: ./data, target: /a, x-troupe: {backup: never}}]`
	examples{
		"as host paths": {
			webKeys: mounts + `, x-troupe: {backup: "@hourly"}`, topLevelKeys: `x-troupe: {backup: "@weekly"}`, cliOnNode: "n1",
			want: `plan: {BackupSchedule: "@weekly", HostMounts: [{Source: /srv/shop/data, Own: never, Inherited: "@hourly"}]}`,
		},
		"as copies": {webKeys: mounts, want: `PersistentVolumeClaim/bind-data: {metadata: {annotations: {troupe.sh/backup-schedule: never}}}`},
	}.run(t)
}

// nginx looks up its backends once, so it must restart with a backend whose address changes.
func TestProxiesKeepReachingTheirBackends(t *testing.T) {
	const proxy = `proxy: {image: "nginx:1", depends_on: [web]}`
	examples{
		"by a restart": {otherServices: proxy, want: `plan: {Services: [{}, {DependsOn: [{Restart: true}]}]}`},
		"by a stable address": {
			want: `Service/web: {metadata: {annotations: {troupe.sh/stable-address: web-stable-ip}}}, Service/web-stable-ip: {spec: {ports: [{port: 9}]}}`,
		},
		"which replicas do not use": {webKeys: `scale: 2`, want: `Service/web: {metadata: {annotations: {troupe.sh/stable-address: absent}}}`},
		"which can be turned off":   {webKeys: `x-troupe: {stable_ip: false}`, want: `Service/web-stable-ip: absent`},
		"by a cluster IP": {
			webKeys:       `expose: [80], x-troupe: {stable_ip: true}`,
			otherServices: proxy,
			want:          `plan: {Services: [{}, {DependsOn: [{Restart: false}]}]}, Service/web: {spec: {clusterIP: absent}}`,
		},
		"which needs a port": {webKeys: `x-troupe: {stable_ip: true}`, wantErrors: []string{"x-troupe.stable_ip: forwards only known ports"}},
	}.run(t)
}
