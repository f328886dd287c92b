//go:build integration && long

package compose

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
)

func TestAChangedReadOnlyDirectoryIsCopiedAgain(t *testing.T) {
	t.Parallel()
	p := newTenantProject(t, `
services:
  proxy: {<<: *idle, volumes: ["./conf:/conf:ro"]}
  app: {<<: *idle, volumes: ["./data:/data"]}`)
	const command = "troupe compose up --import bind-conf="
	conf := filepath.Join(p.dir, "conf")
	p.write("conf/site", "first")
	p.write("data/file", "first")
	p.compose("up")
	p.write("conf/site", "first")
	p.expect("replaced for a new time", p.replacedBy("up"), "")
	p.write("conf/site", "again")
	p.write("data/file", "again")
	p.mentions(p.compose("restart"), `service "proxy" restarts with its previous`)
	p.expect("replaced by run", p.replacedBy("run", "--rm", "proxy", "true"), "")
	p.expect("replaced for an edit", p.replacedBy("up"), "proxy")
	p.expect("files", p.inside("proxy", "cat /conf/site")+" "+p.inside("app", "cat /data/file"), "again first")
	p.mentions(p.Troupe("volume", "ls", "--all"), "Deleted, kept")
	p.expect("replaced by the next run", p.replacedBy("up"), "")

	t.Log("a source that is empty or missing changes nothing")
	must.Succeed(t, os.Remove(filepath.Join(conf, "site")))
	p.write("conf/sites/.gitkeep", "")
	p.mentions(p.compose("up"), "it is empty", command)
	must.Succeed(t, os.RemoveAll(conf))
	p.mentions(p.compose("up"), "it is missing", command)
	p.expect("file", p.inside("proxy", "cat /conf/site"), "again")

	t.Log("neither does a PVC with other files, until the printed command runs")
	p.write("other/site", "imported")
	p.compose("up", "--import", "bind-conf=other")
	p.write("conf/site", "third")
	p.mentions(p.compose("up"), command)
	p.compose("up", "--import", "bind-conf="+conf)
	p.expect("file", p.inside("proxy", "cat /conf/site"), "third")
	p.compose("down")
	p.Troupe("volume", "import", "bind-conf", filepath.Join(p.dir, "other"), "--replace")
	p.write("conf/site", "fourth")
	p.mentions(p.compose("up"), "other files than its last copy", command)
	p.expect("file", p.inside("proxy", "cat /conf/site"), "imported")
}

func TestAFailedMigrationLeavesARecopiedServiceRunning(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `
services:
  migrate: {image: busybox, command: "${MIGRATE:-true}"}
  web: {<<: *idle, volumes: ["./conf:/conf:ro"], depends_on: {migrate: {condition: service_completed_successfully}}}`)
	p.write("conf/site", "first")
	p.compose("up", "--copy-binds")
	p.write("conf/site", "second")
	p.write(".env", "MIGRATE=false")
	p.mentions(p.fails("up"), "web: skipped")
	e2e.WaitOutput(t, p.Host, "second", "exec", "deployment/web", "--", "cat", "/conf/site")

	t.Log("a service that was stopped for the migration stays stopped")
	p.compose("stop", "web")
	p.write("conf/site", "third")
	p.mentions(p.fails("up"), "web: skipped")
	p.expect("deployments", p.Troupe("get", "deployments", "-o", "name"), "")
}

func TestAServiceWaitsForItsLostBindMount(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `services: {db: {<<: *idle, volumes: ["./db:/data"]}}`)
	data := filepath.Join(p.dir, "db")
	p.compose("up")
	p.inside("db", "echo orders >/data/table")
	p.expect("replaced by the next run", p.replacedBy("up"), "")
	must.Succeed(t, os.Rename(data, data+".away"))
	p.mentions(p.fails("restart"), "has lost its bind mount")
	p.Troupe("delete", "pods", "--all")
	e2e.WaitOutput(t, p.Host, data+" is not a directory: it is missing", "why", "deployment/db")
	p.mentions(p.fails("up"), "has lost its bind mount")
	p.mentions(p.fails("run", "--rm", "db", "true"), "has lost its bind mount")
	must.Succeed(t, os.Rename(data+".away", data))
	e2e.WaitOutput(t, p.Host, "orders", "exec", "deployment/db", "--", "cat", "/data/table")
}

func TestSecretsGetTheirOwnerAndMode(t *testing.T) {
	t.Parallel()
	const secrets = `
services: {db: {<<: *idle, user: "999", secrets: [SECRETS]}}
secrets: {key: {file: server.key}}`
	p := newProject(t, e2e.Shared(t), strings.Replace(secrets, "SECRETS", "key", 1))
	key := filepath.Join(p.dir, "server.key")
	p.write("server.key", "private")
	must.Succeed(t, os.Chown(key, 999, 998), os.Chmod(key, 0o600))
	const inspect = "cat /run/secrets/key; stat -Lc ' %u:%g %a' /run/secrets/key"
	p.mentions(p.compose("up"), "all users of the container can read /run/secrets/key")
	for _, step := range []struct{ use, want string }{
		{"{source: key, mode: 0600}", "private 999:998 600"},
		{`{source: key, uid: "0", gid: "999", mode: 0644}`, "private 0:999 644"},
	} {
		p.define(strings.Replace(secrets, "SECRETS", step.use, 1))
		p.expect("replaced for "+step.use, p.replacedBy("up"), "db")
		p.expect(step.use, p.inside("db", inspect), step.want)
		p.mentions(p.compose("run", "--rm", "db", "sh", "-c", inspect), step.want)
	}
	p.write("server.key", "renewed")
	p.mentions(p.compose("restart"), `run "troupe compose up"`)
}

func TestARenamedVolumeCausesAWarning(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), "services: {db: {<<: *idle, volumes: ['pg_data:/data']}}\nvolumes: {pg_data: {}}")
	p.compose("up")
	p.inside("db", "echo orders >/data/table")
	p.compose("down")
	p.define("services: {db: {<<: *idle, volumes: ['db:/data']}}\nvolumes: {db: {}}")
	name := p.Namespace + "_pg-data"
	p.mentions(p.compose("up"), `set its "name" to `+name)
	p.write("compose.override.yaml", "volumes: {db: {name: "+name+"}}")
	p.compose("up")
	p.expect("file", p.inside("db", "cat /data/table"), "orders")
}
