//go:build integration && long

package compose

import (
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

func TestUpWithoutTheOverrideFileEndsNoProtection(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `services: {app: {<<: *idle, volumes: ["db:/data"]}}
volumes: {db: {x-troupe: {size: 16Mi}}}`)
	protection := func() string {
		return p.Troupe("get", "pvc", "db", "-o", `go-template={{range $key, $value := .metadata.annotations}}`+
			`{{if eq $key "troupe.sh/backup-schedule" "troupe.sh/copy-schedule" "troupe.sh/failover-after"}}[{{$value}}]{{end}}{{end}}`)
	}
	p.write("compose.override.yaml", `x-troupe: {backup: "@daily", standby: "@hourly", failover: 5m}`)
	p.compose("up")
	pods := p.names("pods")

	p.write("compose.override.yaml", "services: {}")
	p.compose("up")
	p.expect("the kept settings", protection(), "[@daily][@hourly][5m]")
	p.expect("the pods", p.names("pods"), pods)

	p.write("compose.override.yaml", "x-troupe: {backup: never, standby: never, failover: never}")
	p.compose("up")
	p.expect("the ended settings", protection(), "[never][never]")

	t.Log("an annotation that the user has set stays the user's")
	p.write("compose.override.yaml", "services: {}")
	p.compose("up")
	p.Troupe("annotate", "pvc", "db", "troupe.sh/backup-schedule=@weekly")
	p.compose("up")
	p.expect("the user's setting", protection(), "[@weekly]")
}
