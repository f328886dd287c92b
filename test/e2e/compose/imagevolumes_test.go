//go:build integration && long

package compose

import (
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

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

func TestUpRefusesToDeleteAnImageVolume(t *testing.T) {
	t.Parallel()
	const db = `image: "store:1", restart: always, volumes: ["./conf:/data/conf"]`
	p := newProject(t, e2e.Shared(t), `services: {db: {`+db+`, environment: [A=1]}}`)
	p.write("conf/file", "not in the VOLUME")
	p.Troupe("image", "load", p.writeVolumeImage("store:1", "1"))
	p.compose("up")
	p.define(`services: {db: {` + db + `}}`)
	p.expect("replaced with an empty VOLUME", p.replacedBy("up"), "db")
	p.inside("db", "echo orders >/data/table; chown 7:8 /data /data/table")
	p.expect("replaced without an edit", p.replacedBy("up"), "")

	t.Log("the refusal needs neither Events nor a record")
	pod := strings.TrimSpace(p.podOf("db"))
	p.Troupe("delete", "events", "--all")
	p.Troupe("annotate", "deployment/db", "compose.troupe.sh/image-volumes-")
	objects := p.names("deployments,services,secrets,pvc")
	for _, edited := range []string{
		`services: {db: {` + db + `, environment: [A=2]}, added: *idle}`,
		`services: {db: {` + db + `, scale: 0}}`,
		`services: {renamed: {` + db + `}}`,
		`services: {db: {image: "store:1", volumes: [/data]}}`,
	} {
		p.define(edited)
		p.mentions(p.fails("up"), "nothing was changed", refusal, pod, "--renew-anon-volumes")
	}
	p.expect("objects after the refusals", p.names("deployments,services,secrets,pvc"), objects)

	t.Log("the printed steps keep the data")
	p.write("kept.tar", p.Troupe("exec", pod, "--", "tar", "-C", "/data", "-cf", "-", "."))
	p.Troupe("volume", "import", "kept", filepath.Join(p.dir, "kept.tar"), "--size", "16Mi", "--to", p.names("nodes"))
	p.define(`services: {db: {image: "store:1", restart: always, volumes: ["kept:/data"]}}` + "\nvolumes: {kept: {external: true}}")
	p.expect("replaced with the flag", p.replacedBy("up", "--renew-anon-volumes"), "db")
	p.write("compose.override.yaml", "services: {db: {environment: [A=3]}}")
	p.expect("replaced with a listed VOLUME", p.replacedBy("up"), "db")
	p.expect("data and owners", p.inside("db", "cat /data/table; stat -c %u:%g /data /data/table"), "orders 7:8 7:8")
}

// A script takes the place of Docker. The service's PATH has no programs, as in a distroless image.
func TestUpPushesNoImageThatWouldDeleteAnImageVolume(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t).For(t), `services: {db: {build: ., restart: always, environment: [PATH=/none]}}`)
	p.write("Dockerfile", "FROM busybox")
	p.write("bin/docker", "#!/bin/sh\ncase $1 in save) /bin/cat image.tar ;; esac")
	p.Options.Env = []string{"PATH=" + filepath.Join(p.dir, "bin")}
	p.writeVolumeImage("db", "1")
	p.compose("up")
	p.Troupe("delete", "events", "--all")
	p.expect("replaced for the same image", p.replacedBy("up", "--build"), "")
	p.writeVolumeImage("db", "2")
	p.mentions(p.fails("up", "--build"), refusal)
	p.mentions(p.fails("up", "--force-recreate"), refusal)
	p.expect("replaced after the refusal", p.replacedBy("up"), "")
	p.expect("replaced with the flag", p.replacedBy("up", "--build", "-V"), "db")
}
