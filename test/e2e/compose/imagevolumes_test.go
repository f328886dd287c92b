//go:build integration && long

package compose

import (
	"bufio"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/test/e2e"
)

const refusal = `service "db" would lose the data in its image's VOLUME "/data"`

// writeVolumeImage writes image.tar, an image with the VOLUME /data, and returns its path.
func (p *project) writeVolumeImage(name, version string) string {
	archive, err := suite.Busybox(name, v1.Config{
		Cmd: []string{"/bin/sleep", "3600"}, StopSignal: "SIGKILL",
		Env: []string{"PATH=/bin", "VERSION=" + version}, Volumes: map[string]struct{}{"/data": {}},
	})
	if err != nil {
		p.t.Fatal(err)
	}
	p.write("image.tar", string(archive))
	return filepath.Join(p.dir, "image.tar")
}

func TestAnImageVolumeOutlastsItsPods(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `
services:
  once: {image: "store:1", command: [sh, -c, "echo run >>/data/runs; cat /data/runs"]}
  db: {image: "store:1", restart: always, volumes: ["named:/named"], depends_on: {once: {condition: service_completed_successfully}}}
volumes: {named: {x-troupe: {size: 32Mi}}}`)
	p.Troupe("image", "load", p.writeVolumeImage("store:1", "1"))
	p.Troupe("create", "quota", "storage", "--hard", "requests.storage=256Mi")
	p.useEditRole()
	p.compose("up")
	p.inside("db", "touch /data/table /named/file")
	const listFiles = "ls /data; ls /named"
	p.expect("replaced without an edit", p.replacedBy("up"), "")

	p.Troupe("image", "load", p.writeVolumeImage("store:1", "2"))
	p.expect("replaced for a new image", p.replacedBy("up"), "db once")
	p.expect("files with the new image", p.inside("db", listFiles), "table file")
	p.expect("the Job's file", p.Troupe("logs", "job/once"), "run run")
	p.compose("run", "--rm", "-T", "db", "test", "!", "-e", "/data/table")

	p.Troupe("delete", "pod", strings.TrimSpace(p.podOf("db")))
	p.compose("down")
	p.compose("up")
	p.expect("replaced by a renewal without a change", p.replacedBy("up", "-V"), "")
	p.expect("files after down", p.inside("db", listFiles), "table file")

	p.expect("replaced by the renewal", p.replacedBy("up", "-V", "--force-recreate", "db"), "db")
	p.expect("files after the renewal", p.inside("db", listFiles), "file")
	p.expect("replaced after the renewal", p.replacedBy("up"), "")
	p.compose("down", "--volumes")
	p.expect("PVCs", p.names("pvc"), "")
}

func TestAnImageVolumeWithoutAPVCIsProtectedAndLaterCopied(t *testing.T) {
	t.Parallel()
	const db = `image: "unclaimed:1", restart: always`
	const withFile = db + `, volumes: ["./conf:/data/conf:ro"]`
	p := newProject(t, e2e.Shared(t), `services: {db: {`+withFile+`}}`)
	p.write("conf", "not in the VOLUME")
	p.Troupe("image", "load", p.writeVolumeImage("unclaimed:1", "1"))
	p.Troupe("create", "quota", "none", "--hard", "persistentvolumeclaims=0")
	p.useEditRole()
	p.mentions(p.compose("up"), `service "db" has no PVC`, "ResourceQuota")
	p.expect("replaced with an empty VOLUME", p.replacedBy("up", "--force-recreate"), "db")
	p.inside("db", "echo orders >/data/table; chown 7:8 /data /data/table; head -c 20000000 /dev/urandom >/data/large")
	const describe = "cat /data/table; stat -c %u:%g /data /data/table; md5sum /data/large"
	want := p.inside("db", describe)
	pod := strings.TrimSpace(p.podOf("db"))
	for _, edited := range []string{
		`services: {db: {` + db + `}}`,
		`services: {db: {` + withFile + `, scale: 0}}`,
		`services: {renamed: {` + withFile + `}}`,
	} {
		p.define(edited)
		p.mentions(p.fails("up", "--remove-orphans"), refusal, pod, "--renew-anon-volumes")
	}

	t.Log("a copy that runs out of space starts the old container again")
	p.Troupe("delete", "quota", "none")
	const named = `services: {db: {` + db + `, volumes: ["data:/data"]}}` + "\nvolumes: {data: {}}\n"
	p.define(named + "x-troupe: {size: 16Mi}")
	p.mentions(p.fails("up"), "its pod keeps its data", "does not fit")
	p.expect("pod after the failure", p.podOf("db"), pod)
	p.expect("data after the failure", p.inside("db", describe), want)

	t.Log("a repeated command completes an interrupted copy")
	p.define(named + "x-troupe: {size: 64Mi}")
	p.killAt("copying its image's VOLUME", "up")
	p.compose("up")
	p.expect("data in the PVC", p.inside("db", describe), want)
	p.mentions(p.Troupe("volume", "du", "data"), "large")
}

// killAt runs "troupe compose", and kills it when it has printed text.
func (p *project) killAt(text string, args ...string) {
	p.t.Helper()
	c := p.command(args...)
	out, err := c.StdoutPipe()
	must.Succeed(p.t, err)
	c.Stderr = c.Stdout
	must.Succeed(p.t, c.Start())
	defer c.Wait()
	for lines := bufio.NewScanner(out); lines.Scan(); {
		p.t.Log(lines.Text())
		if strings.Contains(lines.Text(), text) {
			must.Succeed(p.t, c.Process.Kill())
			return
		}
	}
	p.t.Fatalf("the command did not print %q", text)
}

func TestReplicasDoNotShareAnImageVolume(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `services: {db: {image: "replicated:1", restart: always, scale: 2}}`)
	p.Troupe("image", "load", p.writeVolumeImage("replicated:1", "1"))
	p.mentions(p.compose("up"), "replicas do not share it")
	p.expect("PVCs", p.names("pvc"), "")
	p.inside("db", "touch /data/table")
	p.mentions(p.fails("up", "--force-recreate"), refusal)
	p.expect("replaced with the flag", p.replacedBy("up", "-V", "--force-recreate"), "db")
}

func TestAnImageVolumeIsCopiedOnAWorkerNodeAndMoves(t *testing.T) {
	t.Parallel()
	cluster := e2e.StartCluster(t, 1, 1)
	server := cluster.Hosts[0]
	server.Namespace = "team"
	server.Troupe("create", "namespace", server.Namespace)
	p := newProject(t, server, `services: {db: {image: "store:1", restart: always}}`)
	for _, h := range cluster.Hosts {
		h.Troupe("image", "load", p.writeVolumeImage("store:1", "1"))
	}
	p.useEditRole()
	p.Troupe("create", "quota", "none", "--hard", "persistentvolumeclaims=0")
	p.Troupe("cordon", "m1")
	p.compose("up")
	p.inside("db", "echo orders >/data/table")
	p.Troupe("uncordon", "m1")
	p.Troupe("delete", "quota", "none")

	t.Log("a copy that could cause disk pressure is refused")
	p.inside("db", "ln -s /etc /data/link; truncate -s 8000000000000 /data/huge")
	p.mentions(p.fails("up"), "its pod keeps its data", "risk of an eviction")
	p.inside("db", "rm /data/huge")

	p.compose("up")
	p.expect("the copied symbolic link", p.inside("db", "readlink /data/link"), "/etc")
	claim := p.names("pvc")
	p.waitForVolumes("m2", claim)
	p.Troupe("volume", "move", claim, "--to", "m1")
	p.waitForVolumes("m1", claim)
	e2e.WaitOutput(t, server, "orders", "exec", "deployment/db", "--", "cat", "/data/table")

	t.Log("the service gets its PVC back even if no node can resolve its image")
	p.compose("down")
	p.Troupe("taint", "nodes", "--all", "maintenance:NoSchedule")
	p.mentions(p.fails("up", "--wait-timeout", "1s"), "cannot check for a new image")
	p.Troupe("taint", "nodes", "--all", "maintenance-")
	e2e.WaitOutput(t, server, "orders", "exec", "deployment/db", "--", "cat", "/data/table")
}

func TestARenamedServiceCanMountItsPreviousImageVolume(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `services: {old_name: {image: "renamed:1", restart: always}}`)
	p.Troupe("image", "load", p.writeVolumeImage("renamed:1", "1"))
	p.compose("up")
	p.inside("old-name", "touch /data/table")
	claim := p.names("pvc")
	p.define(`services: {db: {image: "renamed:1", restart: always}}`)
	p.mentions(p.compose("up", "--remove-orphans"), "its data at /data stays in PVC "+claim)
	p.write("compose.override.yaml", `{services: {db: {volumes: ["data:/data"]}}, volumes: {data: {external: true, name: `+claim+`}}}`)
	p.compose("up")
	p.expect("files", p.inside("db", "ls /data"), "table")
}
