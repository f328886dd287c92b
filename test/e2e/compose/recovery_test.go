//go:build integration

package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// describeFiles maps each file below dir to its owner, mode, and content or target.
func describeFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	must.Succeed(t, filepath.Walk(dir, func(file string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		target, _ := os.Readlink(file)
		var content []byte
		if info.Mode().IsRegular() {
			content, err = os.ReadFile(file)
		}
		owner := info.Sys().(*syscall.Stat_t)
		all[strings.TrimPrefix(file, dir)] = fmt.Sprintf("%d:%d %s %s%q", owner.Uid, owner.Gid, info.Mode(), target, content)
		return err
	}))
	return all
}

// useBuildEngine puts a script in the place of Docker, which the lab lacks. Each build yields the image name.
func (p *project) useBuildEngine(name string, config v1.Config) {
	dir := p.t.TempDir()
	archive := filepath.Join(dir, "image.tar")
	must.Succeed(p.t, errors.Join(
		os.WriteFile(archive, must.Get(suite.Busybox(name, config))(p.t), 0o600),
		os.WriteFile(filepath.Join(dir, "docker"), []byte("#!/bin/sh\n[ $1 = build ] || exec /bin/cat "+archive), 0o700)))
	host := *p.Host
	host.Options.Env = []string{"PATH=" + dir}
	p.Host = &host
}

// recoverOn follows the manual on a host whose agent has never run.
func (p *project) recoverOn(h *lab.Host, repository, key string) {
	keyFile := filepath.Join(p.t.TempDir(), "key.txt")
	must.Succeed(p.t, os.WriteFile(keyFile, []byte(key), 0o600))
	for _, command := range e2e.RecoveryProcedure(p.t) {
		args := strings.Fields(strings.NewReplacer("/srv/backups", repository, "key.txt", keyFile).Replace(command))
		if args[0] != "up" {
			p.t.Log(h.Troupe(args...))
			continue
		}
		if out, stderr, code := h.TryUp(args[1:]...); code != 0 {
			p.t.Fatal(out, stderr)
		}
		h.LoadImages("busybox") // the lab has no registry
	}
	h.Namespace, p.Host = p.Namespace, h
}

func TestAProjectIsRecoveredOnAnotherHost(t *testing.T) {
	t.Parallel()
	old := e2e.StartWith(t, lab.Options{Name: "old"}, "busybox")
	old.Namespace = "shop"
	source := t.TempDir()
	must.Succeed(t, os.WriteFile(filepath.Join(source, "Dockerfile"), []byte("FROM busybox"), 0o644))
	p := newProject(t, old, `
services:
  db: {<<: *idle, restart: always, env_file: db.env, volumes: ["./db:/var/lib/db"]}
  web: {build: `+source+`, restart: always, environment: ["TITLE=${TITLE}"], volumes: ["uploads:/uploads", "./conf/web.ini:/web.ini:ro"]}
volumes: {uploads: {}}`)
	p.write(".env", "TITLE=Shop")
	p.write("db.env", "PASSWORD=secret")
	p.write("conf/web.ini", "port=80")
	must.Succeed(t, errors.Join(os.Chown(p.dir, 1000, 1000), os.Chmod(p.dir, 0o750)))
	p.useBuildEngine("shop-web", v1.Config{Cmd: []string{"/bin/sleep", "3600"}, Env: []string{"PATH=/bin", "BUILD=7"}, StopSignal: "SIGKILL"})
	p.compose("up", "--wait")
	const fill = "mkdir -p base/empty; head -c 300000 /dev/urandom >base/1; ln base/1 hard; ln -s /etc/passwd soft; chown -R 70:70 .; chmod 700 ."
	p.inside("db", "cd /var/lib/db; "+fill)
	p.inside("web", "cd /uploads; "+fill)
	const describeWeb = `cd /uploads; find . | sort | xargs stat -c '%N %u:%g %a %h'; sha256sum base/1 /web.ini; echo $TITLE $BUILD`
	files, web := describeFiles(t, p.dir), p.inside("web", describeWeb)

	repository := filepath.Join(t.TempDir(), "backups")
	added := old.Troupe("volume", "repository", "default", repository)
	p.mentions(added, p.dir+"/db", "compose.yaml", "shop/uploads")
	p.mentions(old.Troupe("backup"), p.dir+"/db", "compose.yaml", "shop/uploads")
	old.Down("--purge", "--delete-volumes", "--grace=1s")
	must.Succeed(t, errors.Join(os.RemoveAll(p.dir), os.RemoveAll(source)))

	words := strings.Fields(added)
	p.recoverOn(e2e.NewHost(t, lab.Options{Name: "new"}), repository, words[len(words)-1])
	if diff := cmp.Diff(files, describeFiles(t, p.dir)); diff != "" {
		t.Errorf("the project's directory differs (-before +after):\n%s", diff)
	}
	p.Troupe("rollout", "status", "deployment/db", "deployment/web", "--timeout", e2e.Timeout.String())
	p.expect("the files of web", p.inside("web", describeWeb), web)
	p.expect("the owner of the database", p.inside("db", "stat -c %u /var/lib/db/base/1"), "70")
	p.expect("replaced by up", p.replacedBy("up"), "")
	p.Troupe("volume", "restore", "--missing") // it must know that the files are the restored ones

	// A restore over the app's files keeps them.
	p.inside("db", "echo later >/var/lib/db/later")
	p.mentions(p.Troupe("volume", "restore", filepath.Join(p.dir, "db")), "db.before-restore-")
	kept := must.Get(filepath.Glob(filepath.Join(p.dir, "db.before-restore-*", "later")))(t)
	p.expect("the number of kept files", fmt.Sprint(len(kept)), "1")
	p.Troupe("rollout", "status", "deployment/db", "--timeout", e2e.Timeout.String())
	p.expect("the restored database", p.inside("db", "ls /var/lib/db"), "base hard soft")
}
