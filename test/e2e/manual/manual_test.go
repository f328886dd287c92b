//go:build integration

package manual_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func TestDemo(t *testing.T) {
	t.Parallel()
	follow(t, "start/demo.md")
}

func TestTutorial(t *testing.T) {
	t.Parallel()
	follow(t, "start/tutorial.md")
}

// follow runs the steps of a page in docs on a new node. A step is an "sh" block. It must succeed, and print the lines
// of the "text" block that follows it (doc_test.go).
func follow(t *testing.T, name string) {
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(root, "docs", name))
	if err != nil {
		t.Fatal(err)
	}
	all := e2e.Steps(strings.ReplaceAll(string(page), "/srv/", t.TempDir()+"/"))
	if len(all) == 0 {
		t.Fatalf("docs/%s has no commands", name)
	}
	// The agent starts before the page's "make up", which then finds it by its socket. That
	// keeps the commands away from the default directories of the host that runs the test.
	network := lab.NewSwitch(t)
	h := e2e.StartWith(t, lab.Options{Name: "node-1", Containerd: lab.StartContainerd(t), Switch: network})
	sh := shell{host: h, dir: root, variables: filepath.Join(t.TempDir(), "variables")}
	for _, s := range all {
		printed := s.Run(t, func() (string, error) { return sh.run(t.Context(), s.Commands) })
		if _, url, ok := strings.Cut(printed, "The guestbook is at "); ok { // another host must be able to open it
			e2e.WaitHTTP(t, lab.NewHost(t, lab.Options{Switch: network}), strings.TrimSpace(url))
		}
	}
}

// shell runs blocks of commands on a host as if they were typed into one bash session.
type shell struct {
	host      *lab.Host
	dir       string
	variables string // file that carries the variables from one block to the next
}

// session surrounds a block of commands. Make must not rebuild the programs and images,
// because other tests are using them, and must not install packages.
const session = `set -aeo pipefail
[ ! -e "$1" ] || source "$1"
make() { MAKEFLAGS= command make --no-print-directory --old-file=build --old-file=images --old-file=demo-programs --old-file=demo-images --old-file=demo-prerequisites --old-file=up-prerequisites "$@"; }
%s
export -p >"$1"
`

// run returns the standard output and standard error of the commands.
func (s shell) run(ctx context.Context, commands string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, e2e.Timeout)
	defer cancel()
	c := s.host.Command(ctx, "bash", "-c", fmt.Sprintf(session, commands), "bash", s.variables)
	c.Dir = s.dir
	c.Env = append(os.Environ(), "TROUPE_CREDENTIAL=", "TROUPE_SOCKET="+s.host.Socket, "TROUPE_NAMESPACE="+s.host.Namespace)
	c.WaitDelay = e2e.Timeout // for a child of bash that keeps the output open
	out, err := c.CombinedOutput()
	return string(out), err
}
