package main

import (
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose"
)

func TestComposeShortFlagsDependOnTheirPosition(t *testing.T) {
	root := newRoot(genericiooptions.NewTestIOStreamsDiscard())
	for line, want := range map[string]string{
		"compose -f x.yaml logs -f web":           "compose --file x.yaml logs -f web",
		"-n 7 compose -f logs -fb -f=c logs -tf":  "-n 7 compose --file logs --file=b --file=c logs -tf",
		"compose logs -n 5 -n6 -n shop":           "compose logs --tail 5 --tail=6 -n shop",
		"compose -p shop run web mkdir -p /a":     "compose --project-name shop run web mkdir -p /a",
		"compose up -f x.yaml logs":               "compose up -f x.yaml logs",
		"exec pod -- compose -f x.yaml logs -n 5": "exec pod -- compose -f x.yaml logs -n 5",
	} {
		if got, err := compose.ExpandArguments(root, strings.Fields(line)); strings.Join(got, " ") != want {
			t.Errorf("%s: got %q (%v), want %q", line, got, err, want)
		}
	}
}

func TestComposeNamesReplacements(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "absent")
	troupe(t, socket, "", "compose", "-f", "x.yaml", "build", "--no-cache").failed(t, 1, "up --build")
	troupe(t, socket, "", "compose", "kill").failed(t, 1, "compose stop")
	troupe(t, socket, "", "compose", "run", "-p", "80", "web").failed(t, 1, "port-forward")
	troupe(t, socket, "", "--user", "ann", "compose", "exec", "web", "id").failed(t, 1, "--context")
}

func TestComposeRunRefusesToWriteADump(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "absent")
	troupe(t, socket, "", "compose", "run", "db", "pg_dumpall").failed(t, 1, "compose exec -T")
}

func TestComposeConfigPrintsAResolvedFile(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "absent")
	const file = `{name: shop, services: {web: {image: "nginx:${UNSET_TAG:-1}", command: [echo, $$HOME]}}}`
	troupe(t, socket, file, "compose", "-f", "-", "config").has(t, "image: nginx:1", "$$HOME")
}
