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

const chooseData = "services: {app: {x-troupe: {copy_binds: [/data]}}}"

func TestAChosenBindMountBecomesAVolume(t *testing.T) {
	t.Parallel()
	cluster := e2e.StartCluster(t, 1, 1)
	server, worker := cluster.Hosts[0], cluster.Hosts[1]
	server.LoadImages("busybox")
	p := newProject(t, server, `
services:
  app:
    image: busybox
    command: [sh, -c, "trap 'echo flushed >/data/last; exit' TERM; sleep 3600 & wait"]
    volumes: ["./data:/data", "./media:/media"]
  reader: {<<: *idle, volumes: ["./data:/shared:ro"]}
  player: {<<: *idle, volumes: ["./media:/media"]}`)
	p.write("data/file", "original")
	p.compose("up")
	p.write("compose.override.yaml", chooseData)
	p.mentions(p.fails("up", "app"), "deployment/reader must stop")
	p.expect("replaced services", p.replacedBy("up"), "app reader")
	p.write("media/film", "live")
	p.expect("files", p.inside("app", "cat /data/last /media/film; echo newer >/data/file"), "flushed live")
	p.expect("services that the next run replaces", p.replacedBy("up"), "")
	p.expect("shared file", p.inside("reader", "cat /shared/file"), "newer")
	p.expect("local file", p.read("data/file"), "original")

	p.compose("down", "reader")
	_, refusal, _ := p.TryTroupe("", "volume", "move", "bind-data", "--to", worker.Name)
	p.mentions(refusal, "bind mount of "+filepath.Join(p.dir, "media"))

	t.Log("only a flag returns to the directory, even after down")
	p.compose("down")
	p.write("compose.override.yaml", "services: {}")
	p.mentions(p.fails("up"), "would return to the older files")
	p.compose("up", "--copy-binds=false")
	p.compose("up")
	p.expect("file", p.inside("app", "cat /data/file"), "original")
	p.write("compose.override.yaml", chooseData)
	p.mentions(p.fails("up"), "has a copy from before")
}

func TestAnUnfinishedCopyOfAChosenMountIsRepeated(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `services: {app: {<<: *idle, volumes: ["./data:/data"]}}`)
	p.write("data/large", strings.Repeat("x", 20<<20))
	p.compose("up")
	p.write("compose.override.yaml", chooseData+"\nx-troupe: {size: 16Mi}")
	p.mentions(p.fails("up"), "nothing was changed", "does not fit")
	p.compose("down")
	p.mentions(p.fails("up"), "repeat the import")
	p.write("compose.override.yaml", chooseData+"\nx-troupe: {size: 64Mi}")
	p.compose("up")

	t.Log("a run died before it could record the copy, and the app returned to its directory")
	p.Troupe("annotate", "pvc", "bind-data", "--overwrite", "compose.troupe.sh/import=pending")
	p.write("compose.override.yaml", "services: {}")
	p.compose("up")
	p.inside("app", "echo newer >/data/file")
	p.write("compose.override.yaml", chooseData)
	p.compose("up")
	must.Succeed(t, os.RemoveAll(filepath.Join(p.dir, "data")))
	p.expect("replaced services", p.replacedBy("up"), "")
	p.expect("file", p.inside("app", "cat /data/file"), "newer")
}

func TestServicesRunAgainAfterAFailedCopy(t *testing.T) {
	t.Parallel()
	// The app's directory outgrows the PVC only when the app stops, which is after the checks.
	p := newProject(t, e2e.Shared(t), `
services:
  app:
    image: busybox
    command: [sh, -c, "trap 'yes | head -c 30000000 >/data/large; exit' TERM; sleep 3600 & wait"]
    volumes: ["./data:/data"]
  db: {<<: *idle, volumes: ["db:/db"]}
volumes: {db: {}}`)
	p.write("data/file", "original")
	p.compose("up")
	p.inside("app", "echo kept >/tmp/file")
	p.write("compose.override.yaml", "services: {app: {x-troupe: {copy_binds: [/data], size: 16Mi}}}")
	p.mentions(p.fails("up"), "repeat the import")
	p.expect("files", p.inside("app", "cat /tmp/file /data/file"), "kept original")

	p.write("compose.override.yaml", "services: {}")
	p.inside("db", "echo previous >/db/file")
	p.inside("app", "tar -cC /data large | head -c 100000 >/data/truncated.tar")
	p.mentions(p.fails("up", "--import", "db=data/truncated.tar"), "repeat the import")
	p.Troupe("rollout", "status", "deployment/db")
	p.expect("file", p.inside("db", "cat /db/file"), "previous")
	p.expect("services that the next run replaces", p.replacedBy("up"), "")
}

func TestATenantImportsDockersVolumes(t *testing.T) {
	t.Parallel()
	p := newTenantProject(t, `
services:
  db: {<<: *idle, volumes: ["pg_data:/data"]}
  web: {<<: *idle, volumes: ["media:/data"]}
volumes: {pg_data: {}, media: {name: pictures}}`)
	p.write("docker/file", "imported")
	p.compose("up", "--import", p.Namespace+"_pg_data=docker")
	p.expect("file", p.inside("db", "cat /data/file; echo newer >/data/file"), "imported")
	p.inside("web", "touch /data/initial")

	p.mentions(p.fails("up", "--import", "typo=docker"), `no volume "typo"`)
	p.mentions(p.fails("up", "--import", "media=absent"), "nothing was changed")
	p.mentions(p.fails("up", "--import", "media=compose.yaml"), "nothing was changed")
	p.expect("replaced services", p.replacedBy("up", "--import", "media=docker"), "web")
	p.expect("files", p.inside("web", "ls /data"), "file")
	p.expect("services that a repeated import replaces", p.replacedBy("up", "--import", "pg_data=docker"), "")
	p.expect("file", p.inside("db", "cat /data/file"), "newer")
	for _, alias := range []string{"media", p.Namespace + "_pg_data"} {
		p.mentions(p.Troupe("volume", "du", alias), "file")
	}
}

func TestNoVolumeReservesTheDefaultSize(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Start(t, "busybox"), `
services:
  app: {<<: *idle, volumes: ["data:/data", "small:/small"], depends_on: {setup: {condition: service_completed_successfully}}}
  setup: {image: busybox, command: "true"}
volumes: {data: {}, small: {}}`)
	p.Troupe("volume", "import", "small", p.dir, "--size", "16Mi")
	p.Troupe("label", "pvc", "small", "app.kubernetes.io/managed-by=troupe-compose", "app.kubernetes.io/instance="+p.Namespace)
	p.compose("up")
	p.mentions(p.Troupe("why", "service/setup"), "has completed")
	p.write("compose.override.yaml", "volumes: {data: {x-troupe: {size: 1Gi}}}")
	if got := strings.Count(p.compose("up"), "Warning: persistentvolumeclaim/data"); got != 1 {
		t.Errorf("a smaller size caused %d warnings, want 1", got)
	}
	p.expect("request", p.Troupe("get", "pvc", "small", "-o", "jsonpath={.spec.resources.requests.storage}"), "16Mi")

	p.inside("app", "touch /data/saved")
	p.Troupe("volume", "repository", "default", t.TempDir())
	p.Troupe("volume", "backup", "data")
	p.compose("down", "--volumes")
	p.Troupe("delete", "pv", "--all")
	p.Troupe("volume", "restore", "data")
	p.mentions(p.Troupe("get", "pv", "-o", "jsonpath={.items[*].metadata.annotations}"), `thin\":\"true`)
	p.mentions(p.Troupe("get", "pvc", "data", "-o", "yaml"), "compose.troupe.sh/default-size")
	p.mentions(p.Troupe("volume", "du", "data"), "saved")
}

func TestATenantsAppWaitsForItsOrphanedData(t *testing.T) {
	t.Parallel()
	p := newTenantProject(t, `
services: {app: {<<: *idle, restart: always, volumes: ["data:/data"]}}
volumes: {data: {}}`)
	snapshot := filepath.Join(t.TempDir(), "snapshot")
	p.Troupe("snapshot", "save", snapshot)
	p.compose("up")
	p.inside("app", "echo order >/data/orders")
	p.Troupe("snapshot", "restore", snapshot)
	e2e.WaitOutput(t, p.Host, "Orphaned", "volume", "ls", "-A")

	p.mentions(p.fails("up"), "has orphaned data", "volume adopt")
	p.Troupe("volume", "adopt", "data")
	p.compose("up")
	p.expect("adopted file", p.inside("app", "cat /data/orders"), "order")
}
