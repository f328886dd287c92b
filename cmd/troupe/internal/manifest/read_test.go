package manifest

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding/unicode"
	"k8s.io/cli-runtime/pkg/resource"

	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/manifestfiles"
)

// list has three objects: the two items of a List and, after an empty document, a Namespace.
const list = `# exported
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {greeting: grüß}}
- {apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: b}}
---
---
apiVersion: v1
kind: Namespace
metadata: {name: c}
`

// readText writes text to file, and reads all manifests in its directory. It returns the objects, and the reports about
// unreadable or suspicious documents.
func readText(t *testing.T, file, text string) ([]checkreport.Document, []checkreport.Item, error) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return read(manifestfiles.Read(t.Context(), resource.FilenameOptions{Filenames: []string{filepath.Dir(file)}}, nil))
}

// variants returns text as different editors save it.
func variants(t *testing.T, text string) map[string]string {
	t.Helper()
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(crlf)
	if err != nil {
		t.Fatal(err)
	}
	return map[string]string{"plain": text, "BOM": "\ufeff" + text, "CRLF": crlf, "UTF-16": utf16, "no final newline": strings.TrimSpace(text)}
}

func TestFilesAsEditorsSaveThem(t *testing.T) {
	file := filepath.Join(t.TempDir(), "app.yaml")
	want, unreadable, err := readText(t, file, list)
	if err != nil || len(unreadable) > 0 || len(want) != 3 || want[1].Source != file {
		t.Fatalf("got %s, %v, %v; want 3 documents from the file", want, unreadable, err)
	}
	for name, text := range variants(t, list) {
		got, unreadable, err := readText(t, file, text)
		if d := cmp.Diff(want, got); d != "" || len(unreadable) > 0 || err != nil {
			t.Errorf("%s: %v, %v\n%s", name, unreadable, err, d)
		}
	}
}

// The error names the file but does not quote it, because it may hold a password. Only a syntax error hides later
// documents, and other files are still read.
func TestUnreadableDocumentsAreRejectedWithoutTheirContent(t *testing.T) {
	for name, text := range map[string]string{
		"values of a chart":        "password: hunter2\n",
		"an item without kind":     "{apiVersion: v1, kind: List, items: [{apiVersion: v1, stringData: {password: hunter2}}]}\n",
		"a syntax error":           "kind: Secret\n\tpassword: hunter2\n",
		"a sequence at top level":  "- hunter2\n",
		"metadata of a wrong type": "apiVersion: v1\nkind: [hunter2]\n",
	} {
		dir := t.TempDir()
		if _, _, err := readText(t, filepath.Join(dir, "good.yaml"), list); err != nil {
			t.Fatal(err)
		}
		documents, unreadable, err := readText(t, filepath.Join(dir, "bad.yaml"), text)
		if err != nil || len(documents) != 3 || len(unreadable) != 1 {
			t.Errorf("%s: %d documents, %v, %v", name, len(documents), unreadable, err)
		} else if message := unreadable[0].Errors[0]; !strings.Contains(message, "bad.yaml") || strings.Contains(message, "hunter2") || strings.Contains(message, "--validate") {
			t.Errorf("%s: wrong message: %s", name, message)
		} else if strings.Contains(message, "later documents were not checked") != (name == "a syntax error") {
			t.Errorf("%s: wrong message: %s", name, message)
		}
	}
}

// pipeWith returns the name of a pipe that holds a short text, as a shell's <(...) does.
func pipeWith(t *testing.T, text string) string {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	_, err = w.WriteString(text)
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("/dev/fd/%d", r.Fd())
}

// The second document lacks a "---", so its Secret would be lost silently. Overriding a merged key, as the
// first does, is valid.
func TestRepeatedKeysAreReported(t *testing.T) {
	const text = `apiVersion: v1
kind: ConfigMap
metadata: {name: merged, labels: &labels {a: x}, annotations: {<<: *labels, a: z}}
---
kind: Secret
metadata: {name: lost}
apiVersion: v1
kind: ConfigMap
data: {a: x, "a": z}
`
	want := []string{`line 8 repeats the key "kind" of line 5,`, `line 9 repeats the key "a" of line 9,`}
	file := filepath.Join(t.TempDir(), "app.yaml")
	for name, text := range variants(t, text) {
		check := func(source string, documents []checkreport.Document, findings []checkreport.Item, err error) {
			if err != nil || len(documents) != 2 || len(findings) != 1 || findings[0].Source != source ||
				findings[0].Result != checkreport.Warned || !slices.EqualFunc(findings[0].Warnings, want, strings.Contains) {
				t.Errorf("%s from %s: %d documents, %+v, %v", name, source, len(documents), findings, err)
			}
		}
		documents, findings, err := readText(t, file, text)
		check(file, documents, findings, err)
		documents, findings, err = read(manifestfiles.Read(t.Context(), resource.FilenameOptions{Filenames: []string{"-"}}, strings.NewReader(text)))
		check(manifestfiles.Stdin, documents, findings, err)
		pipe := pipeWith(t, text)
		documents, findings, err = read(manifestfiles.Read(t.Context(), resource.FilenameOptions{Filenames: []string{pipe}}, nil))
		check(pipe, documents, findings, err)
	}
}

func TestRepeatedKeysAreLimited(t *testing.T) {
	if warnings := repeatedKeys([]byte(strings.Repeat("a: 1\n", 100))); len(warnings) != maxRepeatedKeys {
		t.Errorf("%d warnings, want %d", len(warnings), maxRepeatedKeys)
	}
}

func TestNoInputIsAnError(t *testing.T) {
	if _, _, err := readText(t, filepath.Join(t.TempDir(), "empty.yaml"), "# nothing\n"); err == nil {
		t.Error("an empty file passes")
	}
	if _, _, err := read(manifestfiles.Read(t.Context(), resource.FilenameOptions{Filenames: []string{filepath.Join(t.TempDir(), "missing")}}, nil)); err == nil {
		t.Error("a missing file passes")
	}
}

// Latin-1 and CR-only line ends are errors where they would change a value or hide a document, and otherwise harmless.
func TestTextThatWouldBeMisreadIsRejected(t *testing.T) {
	const one = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"
	crOnly := strings.NewReplacer("\n", "\r").Replace
	for text, want := range map[string]string{
		one + "data: {a: gr\xfc\xdf}\n":                                          "line 4 is not valid UTF-8",
		`{"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "` + "\xfc\"}}": "line 1 is not valid UTF-8",
		crOnly(one + "---\n" + one):                                              "carriage return",
		crOnly("--- # first\n" + one):                                            "carriage return",
		one + "# gr\xfc\xdf\n":                                                   "",
		one + "data: {a: \ufffd}\n":                                              "",
		crOnly(one):                                                              "",
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) }))
		t.Cleanup(server.Close)
		for _, name := range []string{"-", pipeWith(t, text), server.URL} {
			documents, findings, err := read(manifestfiles.Read(t.Context(), resource.FilenameOptions{Filenames: []string{name}}, strings.NewReader(text)))
			accepted := len(documents) == 1 && len(findings) == 0
			if err != nil || accepted != (want == "") || !strings.Contains(fmt.Sprint(findings), want) {
				t.Errorf("%q from %s: %d documents, %v, %v; want the error %q", text, name, len(documents), findings, err, want)
			}
		}
	}
}

// --skip-unknown skips other tools' files, but must not hide a manifest with a mistake.
func TestOnlyFilesThatAreNotManifestsAreSkipped(t *testing.T) {
	const object = "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\n"
	var files []manifestfiles.File
	for name, text := range map[string]string{
		"playbook.yml":                "- hosts: all\n",
		"tsconfig.json":               "{ // a comment\n",
		"chart/Chart.yaml":            "apiVersion: v2\nname: shop\n",
		"chart/values.yaml":           "kind: DaemonSet\n",
		"chart/templates/secret.yaml": object + "{{ end }}\n",
		"app/kustomization.yaml":      "patches: [{path: patch.yaml}]\n",
		"app/patch.yaml":              object,
		"encrypted.yaml":              object + "sops: {mac: x}\n",
		"keep-good.yaml":              object,
		"keep-misspelled.yaml":        strings.ToLower(object),
		"keep-syntax-error.yaml":      object + "\tdata: {}\n",
		"keep-stray-document.yaml":    "replicas: 2\n---\n" + object,
	} {
		files = append(files, manifestfiles.File{Name: filepath.FromSlash(name), Text: []byte(text)})
	}
	var report checkreport.Report
	kept := skipOtherFiles(files, &report)
	for _, f := range kept {
		if !strings.HasPrefix(f.Name, "keep-") {
			t.Errorf("%s was not skipped", f.Name)
		}
	}
	if len(kept) != 4 || report.Count(checkreport.Skipped) != 8 || len(report.Notes) != 4 {
		t.Errorf("want 8 skipped files, and a note for each of 4 reasons: %+v", report)
	}
}

func TestAnAddonIsPrintedOnce(t *testing.T) {
	item := func(kind, source string) checkreport.Item {
		return checkreport.Item{Kind: kind, Source: source, Addon: "fluxcd.io", Result: checkreport.Rejected, Errors: []string{"no " + kind}}
	}
	const want = `Add-on fluxcd.io
  rejected: no Alert (b.yaml)
  rejected: no HelmRelease (2 objects, the first in a.yaml)

Note: if you install the add-ons separately, pass --skip-unknown
0 accepted, 0 with warnings, 3 rejected
`
	var got strings.Builder
	err := printReport(&got, &checkreport.Report{Items: []checkreport.Item{item("HelmRelease", "a.yaml"), item("Alert", "b.yaml"), item("HelmRelease", "c.yaml")}})
	if d := cmp.Diff(want, got.String()); d != "" || err != nil {
		t.Errorf("%v\n%s", err, d)
	}
}
