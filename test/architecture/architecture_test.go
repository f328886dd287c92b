package architecture

import (
	"os"
	"testing"

	"github.com/troupe-sh/troupe/test/lab/repo"
)

// TestModule checks the module against every rule. Laws (source.go) lists the architecture rules, such as the direction
// of imports, and Load parses the repository's Go files.
func TestModule(t *testing.T) {
	s, err := Load(os.DirFS(repo.Path(".")))
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range Laws {
		t.Run(l.Name, func(t *testing.T) {
			for _, violation := range l.Check(s) {
				t.Error(violation)
			}
		})
	}
}
