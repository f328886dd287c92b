package hostrestore

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// files maps a path to its content. "dir" is an empty directory, and "-> TARGET" a symbolic link.
type files map[string]string

func (all files) write(root string) (err error) {
	for name, content := range all {
		file := filepath.Join(root, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(file), 0o755))
		if target, isLink := strings.CutPrefix(content, "-> "); isLink {
			err = errors.Join(err, os.Symlink(target, file))
		} else if content == "dir" {
			err = errors.Join(err, os.Mkdir(file, 0o755))
		} else {
			err = errors.Join(err, os.WriteFile(file, []byte(content), 0o644))
		}
	}
	return err
}

func read(t *testing.T, root string) files {
	t.Helper()
	all := files{}
	if err := filepath.WalkDir(root, func(file string, e fs.DirEntry, err error) error {
		name, _ := filepath.Rel(root, file)
		children, _ := os.ReadDir(file)
		content, _ := os.ReadFile(file)
		switch target, _ := os.Readlink(file); {
		case err != nil:
		case target != "":
			all[name] = "-> " + target
		case !e.IsDir():
			all[name] = string(content)
		case len(children) == 0:
			all[name] = "dir"
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return all
}

func TestRestoreLosesNothing(t *testing.T) {
	const aside = ".before-restore-19700101-000000"
	database := files{"table": "saved"}
	project := files{"compose.yaml": "saved", ".env": "saved", "conf/app.ini": "saved", "unlisted": "saved"}
	projectFiles := tree.Selection{Path: ".", Files: []string{"compose.yaml", ".env", "conf/app.ini", "newer"}}
	for name, c := range map[string]struct {
		to                    tree.Selection // its base is the directory shop
		onlyMissing           bool
		present, backup, want files
		problem               string
	}{
		"a missing directory is created": {
			to: tree.Selection{Path: "data/db"}, backup: database, want: files{"shop/data/db/table": "saved"},
		},
		"an empty directory is filled": {
			to: tree.Selection{Path: "db"}, present: files{"shop/db": "dir"}, backup: database, want: files{"shop/db/table": "saved"},
		},
		"a directory with files is renamed, also twice in a second": {
			to: tree.Selection{Path: "db"}, present: files{"shop/db/table": "newer", "shop/db" + aside + "/table": "older"}, backup: database,
			want: files{"shop/db/table": "saved", "shop/db" + aside + "/table": "older", "shop/db" + aside + "-2/table": "newer"},
		},
		"the remains of an interrupted restore are discarded": {
			to: tree.Selection{Path: "db"}, present: files{"shop/.db" + staging + "/half": "x"}, backup: database, want: files{"shop/db/table": "saved"},
		},
		"what the backup leaves out stays in place": {
			to: tree.Selection{Path: ".", Except: []string{"var/cache", "gone"}}, present: files{"shop/table": "newer", "shop/var/cache/x": "cached"}, backup: database,
			want: files{"shop/table": "saved", "shop/var/cache/x": "cached", "shop" + aside + "/table": "newer", "shop" + aside + "/var": "dir"},
		},
		"a link in place of the directory is renamed": {
			to: tree.Selection{Path: "db"}, present: files{"shop/db": "-> ../other", "other/table": "foreign"}, backup: database,
			want: files{"shop/db/table": "saved", "shop/db" + aside: "-> ../other", "other/table": "foreign"},
		},
		"a link on the way is refused": {
			to: tree.Selection{Path: "data/db"}, present: files{"shop/data": "-> ../other", "other": "dir"}, backup: database,
			want: files{"shop/data": "-> ../other", "other": "dir"}, problem: "symbolic link",
		},
		"only listed files are restored, and only changed ones are renamed": {
			to: projectFiles, present: files{"shop/compose.yaml": "edited", "shop/.env": "saved", "shop/newer": "kept"}, backup: project,
			want: files{"shop/compose.yaml": "saved", "shop/compose.yaml" + aside: "edited", "shop/.env": "saved", "shop/conf/app.ini": "saved", "shop/newer": "kept"},
		},
		"present files can be left": {
			to: projectFiles, onlyMissing: true, present: files{"shop/compose.yaml": "edited", "shop/conf/app.ini": "dir"}, backup: project,
			want: files{"shop/compose.yaml": "edited", "shop/.env": "saved", "shop/conf/app.ini": "saved"},
		},
		"a file is not written through a link": {
			to: tree.Selection{Path: ".", Files: []string{"conf/app.ini"}}, present: files{"shop/conf": "-> ../other", "other": "dir"}, backup: project,
			want: files{"shop/conf": "-> ../other", "other": "dir"}, problem: "symbolic link",
		},
	} {
		t.Run(name, func(t *testing.T) {
			host := t.TempDir()
			if err := c.present.write(host); err != nil {
				t.Fatal(err)
			}
			c.to.Base = filepath.Join(host, "shop")
			r := Restore{To: c.to, OnlyMissing: c.onlyMissing, Time: time.Unix(0, 0), Fill: func(s tree.Selection) error { return c.backup.write(s.Root()) }}
			if err := r.Run(); (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) {
				t.Errorf("the error is %v, want %q", err, c.problem)
			}
			if diff := cmp.Diff(c.want, read(t, host)); diff != "" {
				t.Errorf("the host's files differ (-want +got):\n%s", diff)
			}
			for _, renamed := range r.Renamed {
				if _, err := os.Lstat(renamed); err != nil {
					t.Errorf("a reported path does not exist: %v", err)
				}
			}
		})
	}
}

func TestFailedRestoreChangesNothing(t *testing.T) {
	host, present, broken := t.TempDir(), files{"db/table": "newer"}, errors.New("the repository is damaged")
	if err := present.write(host); err != nil {
		t.Fatal(err)
	}
	r := Restore{To: tree.Selection{Base: host, Path: "db"}, Fill: func(s tree.Selection) error { return errors.Join(files{"half": "x"}.write(s.Root()), broken) }}
	if err := r.Run(); !errors.Is(err, broken) {
		t.Errorf("the error is %v, want %v", err, broken)
	}
	if diff := cmp.Diff(present, read(t, host)); diff != "" {
		t.Errorf("the host's files differ (-want +got):\n%s", diff)
	}
}
