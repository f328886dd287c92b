package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

const playCRD = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: plays.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: plays, singular: play, kind: Play}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {acts: {type: integer}}}}}
`

const play = `apiVersion: example.com/v1
kind: Play
metadata: {name: hamlet}
acts: 5
`

// Unlike kubectl, one "troupe apply" creates a CRD and its objects, in any order. A dry run cannot, because it creates
// no CRD. An unknown kind fails without affecting the others. From troupe_test.go: troupe runs the CLI with its third
// argument as standard input, and pod is the manifest of the pod "one". has expects success and texts on standard
// output; failed expects an exit code and texts on standard error.
func TestACRDAndItsObjectsAreAppliedTogether(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	all := play + "---\n" + pod + "---\n" + playCRD + "---\n" + strings.Replace(play, "hamlet", "othello", 1)
	troupe(t, s.Socket, all, "apply", "--dry-run=server", "-f", "-").failed(t, 1, `no matches for kind "Play"`)
	r := troupe(t, s.Socket, all, "apply", "-f", "-")
	r.has(t, "pod/one created\n", "plays.example.com created\n", "play.example.com/hamlet created\n", "play.example.com/othello created\n")
	if r.err != "" || strings.Count(r.out, "\n") != 4 {
		t.Errorf("want 4 lines and no errors, got: %s%s", r.out, r.err)
	}
	troupe(t, s.Socket, all, "apply", "-f", "-").has(t, "hamlet unchanged")

	other := strings.NewReplacer("play", "opera", "Play", "Opera")
	unknownKind := strings.Replace(play, "Play", "Musical", 1)
	r = troupe(t, s.Socket, other.Replace(playCRD+"---\n"+play)+"---\n"+unknownKind, "apply", "-f", "-")
	r.failed(t, 1, `no matches for kind "Musical"`)
	if !strings.Contains(r.out, "opera.example.com/hamlet created") || strings.Contains(r.err, "Opera") {
		t.Errorf("want the Opera created despite the unknown kind, got: %s%s", r.out, r.err)
	}
}

// "kubectl get -o yaml" writes a List.
func TestACRDAndItsObjectsAreAppliedFromAList(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	list := "apiVersion: v1\nkind: List\nitems:"
	for _, item := range []string{play, playCRD} {
		list += "\n- " + strings.ReplaceAll(item, "\n", "\n  ")
	}
	troupe(t, s.Socket, list, "apply", "-f", "-").has(t, "plays.example.com created\n", "play.example.com/hamlet created\n")
}

// A file that would be misread is an error, so --prune must not delete the objects that it defines.
func TestApplyRefusesLatin1AndCROnlyFiles(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	const text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: greeting, labels: {app: a}}\ndata: {de: grüß}\n"
	other := filepath.Join(t.TempDir(), "other.yaml")
	if err := os.WriteFile(other, []byte(strings.Replace(text, "greeting", "other", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	apply := []string{"apply", "-f", "-", "-f", other, "--prune", "-l", "app=a"}
	troupe(t, s.Socket, text, apply...).has(t, "greeting created")
	troupe(t, s.Socket, strings.Replace(text, "üß", "\xfc\xdf", 1), apply...).failed(t, 1, "STDIN: line 4 is not valid UTF-8")
	troupe(t, s.Socket, strings.ReplaceAll(pod+"---\n"+text, "\n", "\r"), apply...).failed(t, 1, "carriage return")
	troupe(t, s.Socket, "", "get", "configmap", "greeting", "-o", "yaml").has(t, "grüß")
}

// The exit code of diff is 2 for an error, because 1 means a difference.
func TestCreateReplaceAndDiffRefuseLatin1(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	const text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: greeting}\ndata: {de: grüß}\n"
	latin1, dir := strings.Replace(text, "üß", "\xfc\xdf", 1), t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "latin1.yaml"), []byte(latin1), 0o600); err != nil {
		t.Fatal(err)
	}
	troupe(t, s.Socket, text, "create", "-f", "-").has(t, "greeting created")
	troupe(t, s.Socket, text, "replace", "--force", "-f", "-").has(t, "greeting replaced")
	for command, code := range map[string]int{"create": 1, "replace": 1, "diff": 2} {
		troupe(t, s.Socket, latin1, command, "-f", "-").failed(t, code, "STDIN: line 4 is not valid UTF-8")
		troupe(t, s.Socket, "", command, "-f", dir).failed(t, code, "latin1.yaml: line 4 is not valid UTF-8")
	}
	troupe(t, s.Socket, "", "get", "configmap", "greeting", "-o", "yaml").has(t, "grüß")
}

// After a forgotten -R, --prune would delete the objects of the subdirectories.
func TestApplyRefusesAFirstDirectoryWithoutManifests(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	troupe(t, s.Socket, pod, "apply", "-f", t.TempDir(), "-f", "-").failed(t, 1, "recognized file extensions")
}

// The client rejects the Play, whose CRD is missing. The server rejects the names of the two ConfigMaps.
func TestApplyPrintsEachErrorOnItsOwnLine(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	const configMap = "---\napiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: "
	r := troupe(t, s.Socket, play+configMap+"A\n"+configMap+"B\n", "apply", "-f", "-")
	r.failed(t, 1, `no matches for kind "Play"`)
	if strings.Count(r.err, "\nError from server (Invalid)") != 2 {
		t.Errorf("want a line for each ConfigMap, got: %s", r.err)
	}
}
