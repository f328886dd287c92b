package convert

import "testing"

// harness_test.go explains the rows. In each, earlier runs have given the PVC "db" all three protections.
func TestOnlyAnExplicitValueEndsAProtection(t *testing.T) {
	const keepsBackup = `volume "db": x-troupe.backup: is not set`
	all := examples{
		"without the override file": {
			want: `podAnnotations: {troupe.sh/at-most-once: "true"},
				PersistentVolumeClaim/db: {metadata: {annotations: {troupe.sh/backup-schedule: "@daily", troupe.sh/copy-schedule: "@hourly", troupe.sh/failover-after: 5m}}}`,
			wantWarnings: []string{keepsBackup, `volume "db": x-troupe.failover: is not set`, `volume "db": x-troupe.standby: is not set`},
		},
		"never for backups and failover": {
			overrideFile: `x-troupe: {backup: never, standby: "@every 1m", failover: never}`,
			want: `podAnnotations: {troupe.sh/at-most-once: absent},
				PersistentVolumeClaim/db: {metadata: {annotations: {troupe.sh/backup-schedule: never, troupe.sh/copy-schedule: "@every 1m", troupe.sh/failover-after: absent}}}`,
		},
		"never for the standby copy, which failover needs": {
			overrideFile: `x-troupe: {standby: never}`,
			want:         `PersistentVolumeClaim/db: {metadata: {annotations: {troupe.sh/copy-schedule: never, troupe.sh/failover-after: absent}}}`,
			wantWarnings: []string{keepsBackup},
		},
	}
	for name, e := range all {
		e.webKeys, e.topLevelKeys = `volumes: ["db:/a"]`, `volumes: {db: {}}`
		e.protections = map[string]Protection{"db": {"backup": "@daily", "standby": "@hourly", "failover": "5m"}}
		all[name] = e
	}
	all.run(t)
}
