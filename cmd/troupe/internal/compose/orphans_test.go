package compose

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
	"github.com/troupe-sh/troupe/internal/must"
)

// planOfFile translates the project "shop" as it is run from another computer.
func planOfFile(t *testing.T, content string) (*project.Project, *convert.Plan) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "compose.yaml")
	must.Succeed(t, os.WriteFile(path, []byte(content), 0o600))
	file := must.Get(project.Load(t.Context(), project.Options{Name: "shop", Files: []string{path}}))(t)
	return file, must.Get(newPlan(file, convert.Options{}))(t)
}

func TestANewServiceMustNotCollideWithAnOrphan(t *testing.T) {
	fileWith := func(service string) string { return "{volumes: {data: {}}, services: {" + service + "}}" }
	_, deployed := planOfFile(t, fileWith(`db: {image: "postgres:16", container_name: pg, ports: ["5432:5432"], volumes: ["data:/data"], x-troupe: {host: db.test}}`))
	for service, want := range map[string]string{
		`web: {image: nginx, ports: ["80:80"]}`:                           "",
		`web: {image: nginx, ports: ["5432:80"]}`:                         "the port 5432/TCP",
		`web: {image: nginx, x-troupe: {host: db.test, port: 80}}`:        "the host db.test",
		`web: {image: nginx, container_name: pg}`:                         "the container name pg",
		`renamed: {image: "postgres:17", volumes: ["data:/data"]}`:        "its data in /data",
		`reader: {image: "postgres:16", volumes: ["data:/data:ro"]}`:      "",
		`dump: {image: postgres, command: dump, volumes: [data:/data]}`:   "",
		`backup: {image: restic, volumes: ["data:/data"]}`:                "",
		`db: {image: postgres, ports: ["5432:1"], volumes: [data:/data]}`: "",
	} {
		u := &up{target: &target{owned: deployed.Objects(), existing: indexByKey(deployed.Objects())}}
		u.file, u.plan = planOfFile(t, fileWith(service))
		if err := u.checkOrphans(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want a conflict over %q", service, err, want)
		}
		u.removeOrphans = true
		if err := u.checkOrphans(); err != nil {
			t.Errorf("%s with --remove-orphans: %v", service, err)
		}
	}
}
