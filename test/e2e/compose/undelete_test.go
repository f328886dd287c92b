//go:build integration

package compose

import (
	"regexp"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

const twoVolumes = `
services: {app: {<<: *idle, restart: always, volumes: ["db:/db", "uploads:/uploads"]}}
volumes: {db: {}, uploads: {}}`

var quotedUndelete = regexp.MustCompile(`"troupe (volume undelete [^"]*)"`)

// lastUndeleteIn returns the arguments of the last undelete command that out names.
func (p *project) lastUndeleteIn(out string) []string {
	p.t.Helper()
	all := quotedUndelete.FindAllStringSubmatch(out, -1)
	if len(all) == 0 {
		p.t.Fatalf("the output names no undelete command:\n%s", out)
	}
	return strings.Fields(all[len(all)-1][1])
}

// refuses runs a command that must fail, and returns both of its outputs.
func (p *project) refuses(args ...string) string {
	p.t.Helper()
	out, stderr, code := p.TryTroupe("", args...)
	if code == 0 {
		p.t.Errorf("troupe %s succeeded: %s%s", strings.Join(args, " "), out, stderr)
	}
	return out + stderr
}

func TestOneCommandUndoesDownWithVolumes(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), twoVolumes)
	p.compose("up")
	p.inside("app", "echo rows >/db/file; echo photo >/uploads/file")
	undelete := p.lastUndeleteIn(p.compose("down", "--volumes"))
	p.mentions(p.compose("up"), strings.Join(undelete, " "))
	p.mentions(p.Troupe("why", "deployment", "app"), strings.Join(undelete, " "))
	p.inside("app", "echo meanwhile >/db/file")

	p.Troupe(undelete...)
	p.mentions(p.refuses(undelete...), "has no deletion to undo")
	if out := p.compose("up", "--wait"); strings.Contains(out, "undelete") {
		t.Errorf("up still names a deletion:\n%s", out)
	}
	p.expect("files", p.inside("app", "cat /db/file /uploads/file"), "rows photo")

	p.mentions(p.Troupe("volume", "ls"), "ago ReplacedByUndelete")
	p.Troupe("volume", "undelete", "db", "--as", "meanwhile")
	p.mentions(p.Troupe("volume", "du", "meanwhile"), "file")
}
