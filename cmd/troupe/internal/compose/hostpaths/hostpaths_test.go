//go:build unix

package hostpaths

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

func TestPlan(t *testing.T) {
	host := resolve(t.TempDir())
	at := func(name string) string { return filepath.Join(host, "shop", name) }
	var err error
	for _, name := range []string{"compose.yaml", ".env", "db/wal/log", "conf/app.env", "proxy.conf", "../media/film", "../shared/base.yaml", "../shared/key"} {
		err = errors.Join(err, os.MkdirAll(filepath.Dir(at(name)), 0o755), os.WriteFile(at(name), nil, 0o644))
	}
	if err := errors.Join(err, os.Symlink("../media", at("films")), os.Symlink("db", at("current")), os.Symlink("../shared/key", at("key"))); err != nil {
		t.Fatal(err)
	}
	const files = "shop/{.env,compose.yaml}"
	type mounts = []convert.HostMount
	for name, c := range map[string]struct {
		Project
		want    []string
		warning string
	}{
		"directories are separate, and files are together": {
			Project: Project{Mounts: mounts{{Source: "db"}, {Source: "new"}, {Source: "proxy.conf"}}, Inputs: []string{"conf/app.env", "../shared/key"}},
			want:    []string{"shop/db", "shop/new", "shop/{.env,compose.yaml,conf/app.env,proxy.conf}"},
		},
		"a Compose file counts anywhere": {
			Project: Project{Sources: []string{"../shared/base.yaml"}}, want: []string{"shared/base.yaml", files},
		},
		"only its own schedule opts another path in": {
			Project: Project{Schedule: "@hourly", Mounts: mounts{{Source: "../media", Inherited: "@daily"}, {Source: "../shared", Own: "@weekly"}, {Source: "db"}}},
			want:    []string{"shared @weekly", "shop/db @hourly", files + " @hourly"},
		},
		"a mount or its service opts out": {
			Project: Project{Mounts: mounts{{Source: "conf", Inherited: "never"}, {Source: "db"}, {Source: "db/wal", Own: "never"}, {Source: "proxy.conf", Own: "never"}}},
			want:    []string{"shop/conf never", "shop/db except [wal]", "shop/db/wal never", files + " except [proxy.conf]"},
		},
		"nested mounts are captured together": {
			Project: Project{Mounts: mounts{{Source: "db/wal"}, {Source: "db"}, {Source: "conf"}}, Inputs: []string{"conf/app.env"}},
			want:    []string{"shop/conf", "shop/db", files},
		},
		"a nested file system is separate": {
			Project: Project{Mounts: mounts{{Source: "db"}, {Source: "db/wal"}}, MountPoints: []string{"db/wal"}},
			want:    []string{"shop/db except [wal]", "shop/db/wal", files},
		},
		"a nested file system that no service mounts is named": {
			Project: Project{Mounts: mounts{{Source: "db"}}, MountPoints: []string{"db/wal"}},
			want:    []string{"shop/db", files}, warning: "another file system",
		},
		"the project's directory takes in nothing": {
			Project: Project{Mounts: mounts{{Source: "."}, {Source: "db"}}}, want: []string{"shop except [db]", "shop/db", files},
		},
		"a link is kept, but followed only inside the project": {
			Project: Project{Mounts: mounts{{Source: "films"}, {Source: "current"}}, Inputs: []string{"key"}},
			want:    []string{"shop/db", "shop/{.env,compose.yaml,current,films,key}"}, warning: "leads out of the project's directory",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := c.Project
			p.ID, p.Directory, p.Sources = "shop", at("."), append(p.Sources, "compose.yaml", ".env")
			for _, list := range [][]string{p.Sources, p.Inputs, p.MountPoints} {
				for i := range list {
					list[i] = at(list[i])
				}
			}
			for i := range p.Mounts {
				p.Mounts[i].Source = at(p.Mounts[i].Source)
			}
			entries, warnings := Plan(p)
			var got []string
			for _, e := range entries {
				text := strings.TrimSpace(strings.TrimPrefix(e.String(), host+"/") + " " + e.Schedule)
				if len(e.Except) > 0 {
					text += fmt.Sprint(" except ", e.Except)
				}
				got = append(got, text)
			}
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Errorf("the entries differ (-want +got):\n%s", diff)
			}
			if text := strings.Join(warnings, "\n"); !strings.Contains(text, c.warning) || (text == "") != (c.warning == "") {
				t.Errorf("the warnings are %q, want %q", text, c.warning)
			}
		})
	}
}
