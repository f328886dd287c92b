package convert

import (
	"testing"
)

// These tables check the x-troupe keys. harness_test.go explains their fields.

func TestExtensionWorksFromAnOverrideFile(t *testing.T) {
	examples{
		"a host uses the only port": {
			web:      `ports: ["8080:80"]`,
			override: `services: {web: {x-troupe: {host: shop.example.org}}}`,
			want:     `Ingress/web: {spec: {tls: [{hosts: [shop.example.org]}]}}, Service/web-http: {spec: {ports: [{port: 80}], publishNotReadyAddresses: null}}`,
		},
		"a sleeping service has a cluster IP": {
			override: `services: {web: {x-troupe: {sleep: 5m, port: 80}}}`,
			want:     `Deployment/web: {metadata: {annotations: {troupe.sh/scale-to-zero-after: 5m}}}, Service/web: {spec: {clusterIP: null, ports: [{port: 80}]}}`,
		},
		"a volume overrides its service, and a service the project": {
			web: `volumes: ["one:/a", "./data:/data"]`,
			top: `volumes: {one: null}`,
			override: `x-troupe: {size: 1Gi, backup: "@daily"}, volumes: {one: {x-troupe: {size: 3Gi}}},
				services: {web: {x-troupe: {size: 2Gi, standby: "@hourly", failover: 5m}}}`,
			want: `annotations: {troupe.sh/at-most-once: "true"}, PersistentVolumeClaim/bind-data: {spec: {resources: {requests: {storage: 2Gi}}}},
				PersistentVolumeClaim/one: {spec: {resources: {requests: {storage: 3Gi}}},
				metadata: {annotations: {troupe.sh/backup-schedule: "@daily", troupe.sh/copy-schedule: "@hourly", troupe.sh/failover-after: 5m}}}`,
		},
	}.run(t)
}

func TestExtensionThatCannotWorkIsReported(t *testing.T) {
	examples{
		"invalid values": {
			web:    `x-troupe: {backup: daily, host: "https://shop", hosts: a, port: 0, size: 500m, sleep: 5}`,
			errors: []string{"x-troupe.backup", "x-troupe.host", "x-troupe.hosts: unknown", "x-troupe.port", "x-troupe.size", "x-troupe.sleep"},
		},
		"not indented":            {web: `x-troupe: null`, errors: []string{"x-troupe: must be a mapping"}},
		"misspelled":              {web: `x-troup: {host: a}`, errors: []string{"x-troup: unknown key"}},
		"misplaced":               {web: `deploy: {x-troupe: {sleep: 1m}}`, errors: []string{"deploy.x-troupe: has no effect here"}},
		"on an unused volume":     {top: `volumes: {dta: {x-troupe: {size: 1Gi}}}`, errors: []string{`volume "dta": x-troupe: no service`}},
		"an ambiguous port":       {web: `expose: [80-81], x-troupe: {host: a}`, errors: []string{"x-troupe.host: the service declares 2"}},
		"the ingress's port":      {web: `ports: ["80:80"], x-troupe: {host: a}`, errors: []string{"ports: x-troupe.host needs port 80"}},
		"sleep without a port":    {web: `x-troupe: {sleep: 1m}`, errors: []string{"x-troupe.sleep: only a connection"}},
		"a backup without a PVC":  {web: `x-troupe: {backup: "@daily"}`, errors: []string{"x-troupe.backup: the service has no PVC"}},
		"failover without a copy": {web: `volumes: [/a], x-troupe: {failover: 1m}`, errors: []string{"x-troupe.failover: needs a standby"}},
		"a backup that misses a host path": {
			web:      `volumes: ["./data:/a"]`,
			top:      `x-troupe: {backup: "@daily"}`,
			node:     "n1",
			warnings: []string{"volumes: data is a host path, which gets no backup"},
		},
		"a standby copy for a pinned pod": {
			web:    `volumes: [/a, "./data:/b"], x-troupe: {standby: "@hourly"}`,
			node:   "n1",
			errors: []string{"x-troupe.standby: cannot fail over"},
		},
		"a standby copy of only one volume": {
			web:    `volumes: ["one:/a", "two:/b"]`,
			top:    `volumes: {one: {x-troupe: {standby: "@hourly"}}, two: {}}`,
			errors: []string{`x-troupe.standby: is missing for the PVC "two"`},
		},
	}.run(t)
}
