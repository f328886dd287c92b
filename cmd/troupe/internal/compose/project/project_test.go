package project

// These tests write a project to a directory named "My.Shop", and load it from there as the CLI does.
// Docker Compose derives the project name "myshop" from that directory.

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/troupe-sh/troupe/internal/envtest"
)

func TestMain(m *testing.M) { os.Exit(envtest.Run(m)) }

// files maps relative paths to their content.
type files map[string]string

// enter writes the files, and changes to their directory.
func (f files) enter(t *testing.T) {
	t.Helper()
	root := filepath.Join(t.TempDir(), "My.Shop")
	for name, content := range f {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(root)
}

// summary loads the project, and returns its name and each service with its variables.
func summary(t *testing.T, o Options) string {
	t.Helper()
	p, err := Load(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	parts := []string{p.Name + ":"}
	for _, name := range p.ServiceNames() {
		parts = append(parts, fmt.Sprintf("%s%v", name, p.Services[name].Environment.ToMapping().Values()))
	}
	return strings.Join(parts, " ")
}

// In app, the variable A shows where $VALUE came from, and "debug" is loaded only with its profile.
const app = `services: {web: {image: web, environment: ["A=${VALUE:-default}"]}, debug: {image: debug, profiles: [debug]}}`

func TestFilesVariablesAndNameHaveDockersPrecedence(t *testing.T) {
	const override = "services: {web: {environment: [A=override]}}"
	for name, c := range map[string]struct {
		files   files
		shell   string // the shell's $VALUE
		from    string // the current directory
		options Options
		want    string
	}{
		"the directory names the project": {files: files{"docker-compose.yml": app}, want: "myshop: web[A=default]"},
		"the file names the project":      {files: files{"compose.yaml": "name: blog\n" + app}, want: "blog: web[A=default]"},
		"an override file is merged":      {files: files{"compose.yaml": app, "compose.override.yaml": override}, want: "myshop: web[A=override]"},
		"the shell overrides .env":        {files: files{"compose.yaml": app, ".env": "VALUE=file"}, shell: "shell", want: "myshop: web[A=shell]"},
		"a parent directory is searched": {
			files: files{"compose.yaml": app, ".env": "VALUE=file", "src/main.c": ""},
			from:  "src",
			want:  "myshop: web[A=file]",
		},
		".env selects the file, name and profiles": {
			files: files{"other.yaml": "name: blog\n" + app, ".env": "COMPOSE_FILE=other.yaml\nCOMPOSE_PROJECT_NAME=wiki\nCOMPOSE_PROFILES=debug"},
			want:  "wiki: debug[] web[A=default]",
		},
		"flags replace the defaults": {
			files:   files{"compose.yaml": app, "compose.override.yaml": override, ".env": "VALUE=file", "1.env": "VALUE=1", "2.env": "VALUE=${VALUE}2"},
			options: Options{Files: []string{"compose.yaml"}, EnvFiles: []string{"1.env", "2.env"}, Name: "flag", Profiles: []string{"*"}},
			want:    "flag: debug[] web[A=12]",
		},
		"environment overrides env_file, and later files earlier ones": {
			files: files{
				"compose.yaml": "services: {web: {image: web, environment: [A=0], env_file: [1.env, 2.env, {path: raw.env, format: raw}]}}",
				"1.env":        "A=1\nB=1\nVALUE",
				"2.env":        "B=2\nC=$B",
				"raw.env":      "# comment\nD='$B'",
			},
			shell: "shell",
			want:  "myshop: web[A=0 B=2 C=2 D='$B' VALUE=shell]",
		},
	} {
		t.Run(name, func(t *testing.T) {
			c.files.enter(t)
			t.Chdir(cmp.Or(c.from, "."))
			if c.shell != "" {
				t.Setenv("VALUE", c.shell)
			}
			if got := summary(t, c.options); got != c.want {
				t.Errorf("loaded %q, want %q", got, c.want)
			}
		})
	}
}

func TestEncodingsAndLineEndsDoNotChangeTheProject(t *testing.T) {
	original := files{
		"compose.yaml": "name: shop\ninclude: [db/db.yaml]\nservices:\n  web:\n    extends: {file: base.yaml, service: base}\n    env_file: web.env\n",
		"base.yaml":    "services:\n  base:\n    image: web\n    environment:\n      A: |\n        $VALUE\n        ü\n",
		"db/db.yaml":   "services:\n  db: {image: db}\n",
		".env":         "VALUE=größe\n",
		"web.env":      "# comment\nB=\"two\nlines\"\nC=é\n",
	}
	const want = "shop: db[] web[A=größe\nü\n B=two\nlines C=é]"
	crlf := strings.NewReplacer("\n", "\r\n").Replace
	utf16 := func(order unicode.Endianness) func(string) string {
		return func(text string) string {
			encoded, _ := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(crlf(text))
			return encoded
		}
	}
	for name, save := range map[string]func(string) string{
		"byte order mark": func(text string) string { return "\uFEFF" + text },
		"CRLF":            crlf,
		"CR":              strings.NewReplacer("\n", "\r").Replace,
		"UTF-16LE":        utf16(unicode.LittleEndian),
		"UTF-16BE":        utf16(unicode.BigEndian),
	} {
		t.Run(name, func(t *testing.T) {
			saved := files{}
			for path, content := range original {
				saved[path] = save(content)
			}
			saved.enter(t)
			if got := summary(t, Options{}); got != want {
				t.Errorf("loaded %q, want %q", got, want)
			}
		})
	}
}

func TestErrorsNameTheFileAndCause(t *testing.T) {
	for want, project := range map[string]files{
		"specify a file with -f":            {"README": ""},
		"compose.yaml: line 2 is not UTF-8": {"compose.yaml": app + "\n# caf\xe9\n"},
		".env: line 1 is not UTF-8":         {"compose.yaml": app, ".env": "VALUE=caf\xe9"},
		"compose.yaml: yaml: line 2":        {"compose.yaml": "services:\n  web: a: b"},
		"spaces instead of tabs":            {"compose.yaml": "services:\n\tweb: {}"},
		"non-breaking spaces":               {"compose.yaml": "name:\u00a0shop\n" + app},
		"remove Markdown's":                 {"compose.yaml": "```yaml\n" + app + "\n```"},
		`"DATA" variable is not set`:        {"compose.yaml": `services: {web: {image: web, volumes: ["$DATA:/data"]}}`},
	} {
		t.Run(want, func(t *testing.T) {
			project.enter(t)
			if _, err := Load(t.Context(), Options{}); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got the error %v, want one with %q", err, want)
			}
		})
	}
}

func TestVariablesCannotExpandWithoutLimit(t *testing.T) {
	files{"compose.yaml": app, ".env": "VALUE=x\n" + strings.Repeat("VALUE=${VALUE}${VALUE}\n", 24)}.enter(t)
	const want = ".env: its variables expand to more than 1 MiB"
	if _, err := Load(t.Context(), Options{}); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
