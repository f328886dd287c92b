package ctrd

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
)

// A volume is filled only while it is empty, whatever a crash has left and whatever another container does meanwhile.
// The scripts run in a directory with the volume "data", the image's files in "image", and the directory "host".
func TestFillVolumeFromImage(t *testing.T) {
	// want is the volume's mode, and then each file as PATH:CONTENT. The copy is built in fill.partial, renamed to
	// fill.complete, and moved in without replacing files. If the image lacks the path, a new volume gets Docker's mode
	// 755. fill.done records an earlier fill, so that volume is not new.
	const filled = "750 data/a:image data/sub/b:image"
	for name, c := range map[string]struct{ before, duringCopy, want string }{
		"a new volume":                {want: filled},
		"existing data":               {before: "echo own >data/x", want: "777 data/x:own"},
		"a crash during the copy":     {before: "mkdir fill.partial; echo torn >fill.partial/x", want: filled},
		"a crash during the move":     {before: "cp -a image/app fill.complete; mv fill.complete/a data", want: filled},
		"files written since a crash": {before: "cp -a image/app fill.complete; echo own >data/a; ln -s ../host data/sub", want: "750 data/a:own"},
		"a link created meanwhile":    {duringCopy: "ln -s ../host data/sub", want: "777"},
		"the image lacks the path":    {before: "rm -r image/app", want: "755"},
		"a mode that a container set": {before: "rm -r image/app; touch fill.done", want: "777"},
		"a link out of the image":     {before: "mv image/app outside; ln -s $PWD/outside image/app", want: "755"},
		"a setuid program":            {before: "chmod 4755 image/app/a", want: filled},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			sh := func(script string) string {
				out, err := exec.Command("sh", "-ec", `cd "$0"; `+script, dir).CombinedOutput()
				if err != nil {
					t.Errorf("%s: %v: %s", script, err, out)
				}
				return strings.Join(strings.Fields(string(out)), " ")
			}
			sh("mkdir -p host data image/app/sub; chmod 777 data; chmod 750 image/app; echo image | tee image/app/a image/app/sub/b; " + c.before)
			f := volumeFill{
				Mount: container.Mount{HostPath: filepath.Join(dir, "data"), ContainerPath: "/app", FillVia: dir}, dropSetuid: true,
				withImage: func(read func(string) error) error {
					sh(c.duringCopy)
					return read(filepath.Join(dir, "image"))
				},
			}
			var pods sync.WaitGroup
			for range 3 {
				pods.Go(func() {
					if err := f.run(t.Context()); err != nil {
						t.Error(err)
					}
				})
			}
			pods.Wait()
			if got := sh("stat -c %a data; grep -r . data host | sort; find data -perm -4000"); got != c.want {
				t.Errorf("the volume's mode and files are %q, want %q", got, c.want)
			}
			for _, name := range []string{fillPartial, fillComplete} {
				if _, err := os.Lstat(f.path(name)); !errors.Is(err, os.ErrNotExist) {
					t.Errorf("%s was left behind", name)
				}
			}
		})
	}
}
