package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/lab/repo"
)

// RecoveryProcedure returns the commands of the manual's section on disaster recovery.
func RecoveryProcedure(t *testing.T) (commands []string) {
	t.Helper()
	page, err := os.ReadFile(repo.Path("docs/operate/backup.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Recover on a fresh node\n")
	section, _, _ = strings.Cut(section, "\n#")
	for line := range strings.Lines(section) {
		if command, ok := strings.CutPrefix(line, "    troupe "); ok {
			commands = append(commands, command)
		}
	}
	if len(commands) == 0 {
		t.Fatal("docs/operate/backup.md has no recovery procedure")
	}
	return commands
}
